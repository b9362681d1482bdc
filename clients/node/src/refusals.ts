import { hasCode, textOf } from './errors';

/**
 * The first words of the errors with which a server refuses a write.
 * Any other error can follow a write that has run. Even ERR proves nothing, because proxies send it for a lost reply.
 */
const REFUSALS = `
  ASK, BUSY, CROSSSLOT, DENIED, LOADING, MASTERDOWN, MISCONF, MOVED, NOAUTH, NOPERM, NOREPLICAS, OOM, QUARANTINE,
  READONLY, REDIRECT, STALE, TRYAGAIN, WRONGPASS, WRONGTYPE, ERR Can't execute, ERR LOCK.COMMIT has run nothing:,
  ERR max number of clients, ERR Protocol error:, ERR redislock grants no locks, ERR REPLICAS, ERR token must be,
  ERR unknown command, ERR value is not an integer, ERR wrong number of arguments
`.split(',');

export function provesNotRun(error: unknown): boolean {
  return REFUSALS.some((start) => hasCode(error, start.trim()));
}

/** Whether a data command itself can reply with this error. */
export function isErrorOfCommand(error: unknown): boolean {
  return /^(ERR(?! internal error)|WRONGTYPE|BUSYKEY|BUSYGROUP|NOGROUP|INVALIDOBJ) /.test(textOf(error));
}
