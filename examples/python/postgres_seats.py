"""Books a seat in the PostgreSQL database at DATABASE_URL.  python postgres_seats.py SEAT GUEST

CREATE TABLE seats (id int PRIMARY KEY, guest text, price int, fence bigint NOT NULL DEFAULT 0);
"""

import os
import sys

import psycopg
import redis

import redislock


def find_price(seat: int, guest: str) -> int:
    """Stands for your slow work. It can run again, so it must change nothing."""
    return 100


def book(locks: redislock.Locks, seat: int, guest: str) -> bool:
    """Returns whether the guest has the seat. After an error, tell the guest neither yes nor no, and call it again."""
    with (
        psycopg.connect(os.environ["DATABASE_URL"], autocommit=True) as db,
        locks.lock(f"seat:{seat}", wait=5) as hold,
    ):
        claim = "UPDATE seats SET fence = %s WHERE id = %s AND fence <= %s RETURNING guest"
        row = db.execute(claim, (hold.token, seat, hold.token)).fetchone()
        if row is None:
            raise LookupError("there is no such seat, or a later holder has claimed it")
        if row[0] is not None:
            return bool(row[0] == guest)  # An earlier try may have run.
        price = find_price(seat, guest)  # The lock can be lost here.
        write = "UPDATE seats SET guest = %s, price = %s WHERE id = %s AND fence = %s"
        if db.execute(write, (guest, price, seat, hold.token)).rowcount == 0:
            raise redislock.LockLost("a later holder has claimed the seat")
        return True


if __name__ == "__main__":
    client = redis.from_url(os.environ.get("REDIS_URL", "redis://localhost:6379"))
    print("booked" if book(redislock.Locks(client), int(sys.argv[1]), sys.argv[2]) else "taken")
