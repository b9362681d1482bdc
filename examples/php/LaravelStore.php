<?php

// Laravel's Redis cache, with the locks of redis-lock. It needs Locks.php.
//
// Limits:
// - No lease may exceed `redislock.max-ttl-ms`, so lower `$foreverSeconds` if your limit is lower. The scheduler's
//   `withoutOverlapping` asks for 24 hours, unless you pass it fewer minutes.
// - If the key still holds a lock of Laravel's own store, `get` and `block` throw.
// - If a crash or an eviction has taken a hold, `restoreLock` cannot release it. Its lease ends it, or `forceRelease`.
// - A forked child can release its parent's lock.

declare(strict_types=1);

namespace RedisLock;

use Illuminate\Cache\Lock;
use Illuminate\Cache\RedisStore;
use Illuminate\Contracts\Cache\LockTimeoutException;

final class LaravelStore extends RedisStore
{
    /**
     * @param int $foreverSeconds the lease of a lock without an end, at most `redislock.max-ttl-ms`
     * @param mixed ...$arguments the arguments of RedisStore
     */
    public function __construct(
        private readonly Locks $locks,
        private readonly int $foreverSeconds,
        mixed ...$arguments,
    ) {
        parent::__construct(...$arguments);
    }

    public function lock(mixed $name, mixed $seconds = 0, mixed $owner = null): LaravelLock
    {
        return new LaravelLock($this->locks, $this->foreverSeconds, $this->prefix . $name, $seconds, $owner);
    }
}

/**
 * Laravel refuses a second lock to the same owner, but the server grants it. So each request gets a new owner on the
 * server, which begins with Laravel's owner.
 */
final class LaravelLock extends Lock
{
    private ?Hold $hold = null;

    public function __construct(
        private readonly Locks $locks,
        private readonly int $foreverSeconds,
        string $name,
        mixed $seconds,
        mixed $owner,
    ) {
        parent::__construct($name, $seconds, $owner);
    }

    /** Returns the grant, which has `token`, `guard` and `commit`. A restored lock asks the server for it. */
    public function hold(): Hold
    {
        if ($this->hold !== null) {
            return $this->hold;
        }
        $hold = $this->currentHold();
        if ($hold === null || self::laravelOwner($hold) !== (string) $this->owner) {
            throw new LockLost("the lock $this->name is not acquired");
        }
        $this->hold = $hold;
        return $hold;
    }

    public function acquire(): bool
    {
        return $this->acquireWithin(0);
    }

    public function block(mixed $seconds, mixed $callback = null): mixed
    {
        if (!$this->acquireWithin((int) ceil($seconds * 1000))) {
            throw new LockTimeoutException();
        }
        if (!is_callable($callback)) {
            return true;
        }
        try {
            return $callback();
        } finally {
            $this->release();
        }
    }

    public function refresh(mixed $seconds = null): bool
    {
        try {
            $this->hold()->extend($this->leaseMs($seconds ?? $this->seconds), 'EXACT');
            return true;
        } catch (LockLost) {
            return false;
        }
    }

    public function release(): bool
    {
        try {
            return $this->hold()->release();
        } catch (LockLost) {
            return false;
        }
    }

    public function forceRelease(): void
    {
        $this->locks->connection->send('DEL', $this->name);
        // A hold that a crash or an eviction has taken may have no key, so DEL can miss it.
        $hold = $this->currentHold();
        if ($hold !== null && str_starts_with($hold->owner, 'redislock:forgotten:')) {
            $hold->release();
        }
    }

    protected function getCurrentOwner(): ?string
    {
        $hold = $this->currentHold();
        return $hold === null ? null : self::laravelOwner($hold);
    }

    private function acquireWithin(int $waitMs): bool
    {
        $ttlMs = $this->leaseMs($this->seconds);
        try {
            $hold = $this->locks->acquire($this->name, $ttlMs, $waitMs, name: (string) $this->owner);
        } catch (LockLost) {
            return false;
        }
        if ($hold === null) {
            return false;
        }
        $this->hold = $hold;
        return true;
    }

    private function currentHold(): ?Hold
    {
        $info = self::map($this->locks->connection->sendWithRetry('LOCK.INFO', $this->name));
        $holder = self::map($info['held-by'][0] ?? []);
        if ($holder === []) {
            return null;
        }
        return new Hold($this->locks->connection, $this->name, $holder['owner'], $holder['token']);
    }

    private function leaseMs(mixed $seconds): int
    {
        return (int) ceil(($seconds > 0 ? $seconds : $this->foreverSeconds) * 1000);
    }

    /** Removes the random part that `Locks::acquire` has added. */
    private static function laravelOwner(Hold $hold): string
    {
        return preg_replace('/:[0-9a-f]+$/', '', $hold->owner);
    }

    /**
     * RESP2 sends a map as a flat list.
     *
     * @param array<mixed> $reply
     * @return array<string, mixed>
     */
    private static function map(array $reply): array
    {
        return array_is_list($reply) ? array_column(array_chunk($reply, 2), 1, 0) : $reply;
    }
}
