import { once } from 'node:events';
import { type AddressInfo, createConnection, createServer } from 'node:net';
import { host, ignore } from './clients';
import { eventually, type Scene, type Server } from './scene';

/** A proxy that can hold back a commit or its reply. */
export class Trap {
  port = 0;
  private prey?: 'request' | 'reply';
  private breakConnection?: () => void;

  static async before(server: Server, scene: Scene): Promise<Trap> {
    const trap = new Trap();
    const proxy = createServer({ noDelay: true }, (near) => {
      const far = createConnection({ port: server.port, host, noDelay: true });
      const close = () => [near, far].forEach((end) => end.destroy());
      scene.cleanups.push(close);
      for (const end of [near, far]) end.on('error', ignore).on('close', close);
      far.pipe(near);
      near.on('data', (data) => {
        const prey = data.includes('LOCK.COMMIT') ? trap.prey : undefined;
        if (prey !== 'request') far.write(data);
        if (!prey) return;
        trap.prey = undefined;
        far.unpipe();
        const catchIt = () => (trap.breakConnection = close);
        if (prey === 'request') catchIt();
        else far.once('data', catchIt).resume();
      });
    });
    scene.cleanups.push(() => proxy.close());
    await once(proxy.listen(0, host), 'listening');
    trap.port = (proxy.address() as AddressInfo).port;
    return trap;
  }

  /** Waits until the next commit is caught, and returns a function that breaks its connection. */
  async catch(prey: 'request' | 'reply'): Promise<() => void> {
    this.prey = prey;
    this.breakConnection = undefined;
    await eventually('a commit is caught', () => this.breakConnection);
    return () => this.breakConnection?.();
  }
}
