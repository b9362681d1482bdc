// Adds each payment to its account once.  node bullmq-deposits.mts

import { DelayedError, Worker } from 'bullmq';
import { Redis } from 'ioredis';
import { HaltedError, Locks } from 'redis-lock-client';

/** The data of a job. After an error of `queue.add`, add the same data again. */
interface Deposit {
  account: number;
  amount: number;
  /** The ID of the payment. The job's own ID will not do, because a new queue counts from 1 again. */
  payment: string;
}

const connection = new Redis(process.env.REDIS_URL ?? 'redis://localhost:6379', { maxRetriesPerRequest: null });
const locks = new Locks(connection);

async function deposit({ account, amount, payment }: Deposit): Promise<void> {
  const key = `account:{${account}}`;
  await locks.using(key, async (_signal, token) => {
    if (await locks.guard(key, token, 'SISMEMBER', `${key}:payments`, payment)) return;
    const balance = Number(await locks.guard(key, token, 'GET', `${key}:balance`));
    await locks.commit(key, token, [['SET', `${key}:balance`, balance + amount], ['SADD', `${key}:payments`, payment]]);
  });
}

// By default, a job fails for good when its second worker dies.
const options = { connection, concurrency: 10, maxStalledCount: 1_000_000 };

export const worker = new Worker<Deposit>('deposits', async (job, jobToken) => {
  try {
    await deposit(job.data);
  } catch (error) {
    if (error instanceof HaltedError) throw error;
    console.error(`The job ${job.id} will run again.`, error);
    await job.moveToDelayed(Date.now() + 1000, jobToken); // This needs no `attempts` from the sender.
    throw new DelayedError();
  }
}, options);

// Running jobs keep their locks until they are done.
process.once('SIGTERM', () => void worker.close().then(() => connection.quit()));
