// The JavaScript device of the link matrix in `cluster-tests`.
// Usage: link_device.js ID GROUP URL,URL GRACE_SECONDS
import { Device } from '../node.js';

const [id, group, urls, grace] = process.argv.slice(2);
const actions = {
  echo: (value) => value,
  zeros: (length) => new Uint8Array(Number(length)),
  *pattern(length) {
    for (let start = 0; start < Number(length); start += 10_000) {
      yield Uint8Array.from({ length: Math.min(10_000, Number(length) - start) }, (_, index) => (start + index) % 251);
    }
  },
};
const device = new Device(urls.split(','), { id, group, capacity: 16, actions });
process.on('SIGTERM', () => device.close({ grace: grace * 1_000 }).then(() => process.exit(0)));
