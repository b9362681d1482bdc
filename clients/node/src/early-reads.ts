// The reads of `update`, which travel behind each request for the lock.

import type { Connection } from './connection';
import type { Command } from './drivers/driver';
import { type Commands, prepare, type Prepared, type Write } from './guard';
import type { Lease } from './lease';
import type { Followers } from './master';
import { isRead } from './reads';
import type { Request } from './request';
import type { Router } from './router';
import { within } from './time';

/** The reads behind one request. They count only together with the token of that request. */
class Try implements Followers {
  /** Has no result if a read has failed. That says nothing about the lock, because a waiter gets STALE. */
  replies?: Promise<unknown[] | undefined>;

  constructor(private readonly request: Request, private readonly reads: Prepared[]) {}

  sendOn(connection: Connection, mayWait: boolean): void {
    const { keys, owner } = this.request;
    const replies = this.reads.map(({ words, wantsBuffers }, index) => {
      const command: Command = ['LOCK.GUARD', keys[0], 'OWNER', owner.name, ...words];
      const isLast = index === this.reads.length - 1;
      return connection.use((transport) => transport.send(command, mayWait || !isLast, wantsBuffers));
    });
    this.replies = Promise.all(replies).catch(() => undefined);
  }
}

export class EarlyReads {
  private readonly reads: Write[];
  private readonly prepared: Prepared[];
  /** A wait takes only the token of its latest request. */
  private latest?: Try;

  /** Throws unless all commands are reads. */
  constructor(router: Router, reads: Commands) {
    const isList = Array.isArray(reads) && reads.every(Array.isArray);
    if (!isList) throw new TypeError("update needs an array of reads, such as [['GET', 'key']]");
    this.reads = reads.map((read: Commands[number]) => [...read] as Write);
    this.prepared = this.reads.map((read) => prepare(router, 'update', read));
    for (const { words } of this.prepared) {
      if (!isRead(words[0])) throw new TypeError(`${words[0]} is not a read: let the function of update return it`);
    }
  }

  /** The wait calls this for each of its requests. */
  beginTry(request: Request, carriesReads: boolean): Followers | undefined {
    this.latest = carriesReads && this.reads.length > 0 ? new Try(request, this.prepared) : undefined;
    return this.latest;
  }

  /** The lease already runs, so it is extended while a large reply arrives. */
  async repliesFor(lease: Lease): Promise<unknown[]> {
    const sent = this.latest?.replies;
    const early = sent && (await within(Infinity, sent, lease.request.alarm));
    return early ?? Promise.all(this.reads.map((read) => lease.guard(...read)));
  }
}
