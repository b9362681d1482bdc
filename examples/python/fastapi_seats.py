"""Books seats. A guest who gets no answer or a 5xx repeats the request.  uvicorn fastapi_seats:app"""

import contextlib
import os
from collections.abc import AsyncGenerator

import fastapi
import redis.asyncio

import redislock

client = redis.asyncio.from_url(os.environ.get("REDIS_URL", "redis://localhost:6379"), decode_responses=True)
locks = redislock.AsyncLocks(client)


@contextlib.asynccontextmanager
async def lifespan(_: fastapi.FastAPI) -> AsyncGenerator[None]:
    yield
    await locks.close()  # frees the locks of background tasks, because uvicorn runs no exit handlers


app = fastapi.FastAPI(lifespan=lifespan)
app.add_exception_handler(redislock.LockError, lambda request, error: fastapi.Response(status_code=503))


@app.post("/seats/{seat}")
async def book(seat: int, guest: str) -> None:
    key = f"seat:{{{seat}}}"
    async with locks.lock(key, wait=5) as hold:
        booked_for = await hold.guard("GET", f"{key}:guest")
        if booked_for is None:
            await hold.commit(("SET", f"{key}:guest", guest))
        elif booked_for != guest:
            raise fastapi.HTTPException(409, "another guest has the seat")
