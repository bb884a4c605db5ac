// A device of the upgrade test. Usage: PACKAGE=DIRECTORY node device.mjs EXECUTIONS URL,URL
import { appendFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';

const { Device } = await import(`${process.env.PACKAGE}/node.js`);
const [executions, urls] = process.argv.slice(2);

/** @param {Uint8Array} payload */
async function work(payload) {
  appendFileSync(executions, payload);
  await sleep(300);
  return payload;
}

new Device(urls.split(','), { id: 'javascript', group: 'fleet', capacity: 16, actions: { work } });
