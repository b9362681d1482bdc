"""Charges for an order once, at the payment service at PAYMENT_URL.  python payments.py ORDER AMOUNT"""

import os
import sys
from urllib.request import Request, urlopen

import redis

import redislock


def charge(amount: int, idempotency_key: str) -> bytes:
    """Returns the service's receipt. For a key that it knows, the service only sends the receipt again."""
    request = Request(os.environ["PAYMENT_URL"], b"amount=%d" % amount, {"Idempotency-Key": idempotency_key})
    with urlopen(request, timeout=30) as response:
        return bytes(response.read())


def pay(locks: redislock.Locks, order: int, amount: int) -> bytes:
    """Returns the receipt. After an error, the customer may have paid, so call it again."""
    key = f"order:{{{order}}}"
    with locks.lock(f"{key}:lock", wait=5) as hold:
        receipt: bytes | None = hold.guard("GET", f"{key}:receipt")
        if receipt is None:
            receipt = charge(amount, idempotency_key=f"order-{order}")
            hold.commit(("SET", f"{key}:receipt", receipt))
        return receipt


if __name__ == "__main__":
    client = redis.from_url(os.environ.get("REDIS_URL", "redis://localhost:6379"))
    print(pay(redislock.Locks(client), int(sys.argv[1]), int(sys.argv[2])).decode())
