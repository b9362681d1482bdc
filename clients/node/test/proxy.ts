import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import { host, ignore } from './clients';
import type { Scene } from './scene';

/** A network whose open connections can go dead. New connections work unless `blocked` is set. */
export async function proxyTo(scene: Scene, port: number) {
  const sockets: Socket[] = [];
  const listener = createServer((near) => {
    const far = connect(port, host);
    sockets.push(near.on('error', ignore), far.on('error', ignore));
    if (!proxy.blocked) near.pipe(far).pipe(near);
  }).listen(0, host);
  await once(listener, 'listening');
  scene.cleanups.push(() => listener.close(), () => sockets.forEach((socket) => socket.destroy()));
  const proxy = {
    port: (listener.address() as AddressInfo).port,
    blocked: false,
    cut: () => sockets.forEach((socket) => socket.unpipe()),
  };
  return proxy;
}
