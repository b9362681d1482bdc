// Books seats. A guest who gets no answer or a 5xx repeats the request.  node express-seats.mts

import express from 'express';
import { createClient } from 'redis';
import { LockError, Locks } from 'redis-lock-client';

const url = process.env.REDIS_URL ?? 'redis://localhost:6379';
const locks = new Locks(await createClient({ url }).on('error', console.error).connect());

/** Returns whether the guest has the seat. The signal ends the wait for the lock. */
function book(seat: string, guest: string, signal: AbortSignal): Promise<boolean> {
  const key = `seat:{${seat}}`;
  return locks.using(key, { wait: 5000, signal }, async (_signal, token) => {
    const bookedFor = await locks.guard(key, token, 'GET', `${key}:guest`);
    if (bookedFor !== null) return bookedFor === guest;
    await locks.commit(key, token, [['SET', `${key}:guest`, guest]]);
    return true;
  });
}

const app = express().post('/seats/:seat/:guest', async ({ params }, response) => {
  const gone = new AbortController();
  response.on('close', () => gone.abort(new LockError('the client has left')));
  try {
    response.sendStatus((await book(params.seat, params.guest, gone.signal)) ? 201 : 409);
  } catch (error) {
    if (!(error instanceof LockError)) throw error;
    response.sendStatus(503);
  }
});

export const server = app.listen(Number(process.env.PORT ?? 3000), '127.0.0.1');
