// Calls an echo in a closed loop, with the JavaScript package or, for a `nats:` URL, with the NATS
// client. Its arguments and output are those of caller.py.
import { randomFillSync } from 'node:crypto';

const [url, target, inFlight, size, seconds] = process.argv.slice(2);
const payload = randomFillSync(new Uint8Array(Number(size)));

let call;
let replyBytes;
if (url.startsWith('nats:')) {
  const { connect } = await import('nats');
  const connection = await connect({ servers: url });
  call = () => connection.request(target, payload, { timeout: 10_000 });
  replyBytes = (message) => message.data;
} else {
  const { Client } = await import('rollcall-gateway');
  const client = new Client(url);
  call = () => client.call(target, 'echo', payload, { timeout: 10_000 });
  replyBytes = (reply) => reply.value;
}

for (const milliseconds of [seconds * 500, seconds * 1000]) {
  const began = Date.now();
  let calls = 0;
  const callUntilDeadline = async () => {
    while (Date.now() < began + milliseconds) {
      if (Buffer.compare(replyBytes(await call()), payload) !== 0) throw new Error('the reply differs from the payload');
      calls++;
    }
  };
  await Promise.all(Array.from({ length: Number(inFlight) }, callUntilDeadline));
  console.log(calls, (Date.now() - began) / 1000);
}
// Keeps the process alive, so that its CPU time can still be read.
setInterval(() => {}, 60_000);
