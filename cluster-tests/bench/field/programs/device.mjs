// A device that uses the JavaScript package. harness/devices.py describes its actions.
//
// usage: device.mjs URL NAME CAPACITY HEARTBEAT_SECONDS    (a heartbeat of 0 selects the default)
import { Device } from 'rollcall-gateway';

const [url, name, capacity, heartbeat] = process.argv.slice(2);
const empty = new Uint8Array();

/** @param {Uint8Array} payload */
const number = (payload) => Number(new TextDecoder().decode(payload));

new Device(url, {
  id: name,
  group: name,
  capacity: Number(capacity),
  ...(Number(heartbeat) > 0 && { heartbeat: heartbeat * 1000 }),
  actions: {
    echo: (payload) => payload,
    zeros: (size) => new Uint8Array(number(size)),
    sleep: (seconds) => new Promise((resolve) => setTimeout(resolve, number(seconds) * 1000, empty)),
  },
});
