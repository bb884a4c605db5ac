// A caller of the upgrade test. Usage: PACKAGE=DIRECTORY node caller.mjs JOURNAL URL,URL DEVICE...
import assert from 'node:assert/strict';
import { appendFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';

const { CallError, Client } = await import(`${process.env.PACKAGE}/node.js`);
const [journal, urls, ...devices] = process.argv.slice(2);
const client = new Client(urls.split(','));

/**
 * @param {string} device
 * @param {string} result
 */
function record(device, result, detail = '') {
  appendFileSync(journal, `javascript\t${device}\t${result}\t${JSON.stringify(detail)}\n`);
}

/** @param {string} device */
async function callForever(device) {
  for (let number = 0; ; number += 1) {
    const payload = Buffer.from(`javascript ${device} ${number}\n`);
    try {
      const reply = await client.call('fleet', 'work', payload, { device });
      assert.deepEqual(Buffer.from(reply.value), payload);
      record(device, 'ok');
    } catch (error) {
      if (!(error instanceof CallError)) throw error;
      record(device, `${error.outcome} ${error.reason}`, error.message);
      await sleep(100);
    }
  }
}

await Promise.all(devices.map(callForever));
