<?php

// A store for Symfony Lock. It needs Locks.php.
//
// Limits:
// - Each lock first gets a lease of 300 s. If `redislock.max-ttl-ms` is lower, pass the store an `initialTtl`.
// - The store does not work inside a `CombinedStore`.
// - If the key still holds a lock of Symfony's own `RedisStore`, `acquire` throws.
// - A forked child can release its parent's lock.

declare(strict_types=1);

namespace RedisLock;

use Symfony\Component\Lock\BlockingSharedLockStoreInterface;
use Symfony\Component\Lock\BlockingStoreInterface;
use Symfony\Component\Lock\Exception\LockConflictedException;
use Symfony\Component\Lock\Key;
use Symfony\Component\Lock\Store\ExpiringStoreTrait;

final class SymfonyStore implements BlockingStoreInterface, BlockingSharedLockStoreInterface
{
    use ExpiringStoreTrait;

    private const CHANGE_PAUSE_US = 100_000;

    /** @param float $initialTtl the lease in seconds, until Symfony sets the lock's own ttl */
    public function __construct(private readonly Locks $locks, private readonly float $initialTtl = 300.0)
    {
    }

    /** Returns the key's latest grant, which has `token`, `guard` and `commit`. */
    public function hold(Key $key): Hold
    {
        if (!$key->hasState(self::class)) {
            throw new LockLost("the lock $key is not acquired");
        }
        [$owner, $token] = $key->getState(self::class);
        return new Hold($this->locks->connection, (string) $key, $owner, $token);
    }

    public function save(Key $key): void
    {
        $this->take($key, [], waits: false);
    }

    public function saveRead(Key $key): void
    {
        $this->take($key, ['SHARED'], waits: false);
    }

    public function waitAndSave(Key $key): void
    {
        $this->take($key, [], waits: true);
    }

    public function waitAndSaveRead(Key $key): void
    {
        $this->take($key, ['SHARED'], waits: true);
    }

    public function putOffExpiration(Key $key, float $ttl): void
    {
        $key->reduceLifetime($ttl);
        try {
            $this->hold($key)->extend(self::milliseconds($ttl), 'EXACT');
            // After EXACT alone, the server's figures would count a crash of this holder as a release.
            if (!$key->isExpired()) {
                $this->hold($key)->extend(self::milliseconds($ttl));
            }
        } catch (LockLost $loss) {
            throw new LockConflictedException($loss->getMessage(), 0, $loss);
        }
        $this->checkNotExpired($key);
    }

    public function exists(Key $key): bool
    {
        return $key->hasState(self::class) && $this->hold($key)->isLive();
    }

    public function delete(Key $key): void
    {
        if ($key->hasState(self::class)) {
            $this->hold($key)->release();
            $key->removeState(self::class);
        }
    }

    /** @param list<string> $mode */
    private function take(Key $key, array $mode, bool $waits): void
    {
        $hold = $key->hasState(self::class) ? $this->change($this->hold($key), $mode, $waits) : null;
        $waitMs = $waits ? PHP_INT_MAX : 0;
        $hold ??= $this->locks->acquire((string) $key, self::milliseconds($this->initialTtl), $waitMs, $mode);
        if ($hold === null) {
            throw new LockConflictedException();
        }
        // Symfony can serialize the key, so its state has only plain values.
        $key->setState(self::class, [$hold->owner, $hold->token]);
        $key->reduceLifetime($this->initialTtl);
        $this->checkNotExpired($key);
    }

    /**
     * Gives a hold the mode, which it may have already, and a new lease. Returns null if the hold has ended.
     *
     * @param list<string> $mode
     */
    private function change(Hold $hold, array $mode, bool $waits): ?Hold
    {
        $connection = $this->locks->connection;
        try {
            // LOCK.CHANGE never waits, so a reader that wants to write polls until the other readers have left.
            while (true) {
                $token = $connection->sendWithRetry('LOCK.CHANGE', $hold->key, $hold->owner, $hold->token, ...$mode);
                if (is_int($token)) {
                    $changed = new Hold($connection, $hold->key, $hold->owner, $token);
                    $changed->extend(self::milliseconds($this->initialTtl));
                    return $changed;
                }
                if (!$waits) {
                    throw new LockConflictedException();
                }
                usleep(self::CHANGE_PAUSE_US);
            }
        } catch (LockLost) {
            $hold->release(); // After an earlier change without a reply, the owner can hold another token.
            return null;
        }
    }

    private static function milliseconds(float $seconds): int
    {
        return (int) ceil($seconds * 1000);
    }
}
