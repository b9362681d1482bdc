"""What the Celery recipes share. Their tasks run at least once, so each must be safe to repeat."""

import os
from typing import Any

import celery
import redis
from celery.exceptions import Reject

import redislock


class PersistentTask(celery.Task[Any, Any]):
    """Stays in the queue until it has ended, or has raised an error that no repeat can mend."""

    acks_late = True
    reject_on_worker_lost = True
    autoretry_for = (redislock.LockError, redis.RedisError)
    dont_autoretry_for = (redislock.Halted,)
    max_retries = None
    retry_backoff = True

    def retry(self, *arguments: Any, **options: Any) -> Any:
        try:
            return super().retry(*arguments, **options)
        except Reject as error:  # Celery would drop a task whose retry does not reach the broker.
            raise Reject(str(error), requeue=True) from error


url = os.environ.get("REDIS_URL", "redis://localhost:6379")
app = celery.Celery("shop", broker=url)
locks = redislock.Locks(redis.from_url(url, decode_responses=True))  # Forked workers can share it.
