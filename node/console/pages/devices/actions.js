// The changes that an administrator can make to devices, and the dialog that applies one to any
// number of devices.
import { ApiError, rpc } from '../../core/api.js';
import { count, plural } from '../../core/format.js';
import { namespace } from '../../core/router.js';
import { parseKeys, parseLabels } from '../../core/search.js';
import { html } from '../../core/view.js';
import { openDialog } from '../../ui/dialog.js';
import { field } from '../../ui/forms.js';
import { callout } from '../../ui/layout.js';

/** Leaves two of the browser's six connections to a host for polling. */
const CONCURRENCY = 4;
const RATE_LIMIT_RETRIES = 5;
const SHOWN_NAMES = 5;

/**
 * @typedef {object} Action
 * @property {string} done the past tense
 * @property {string} effect
 * @property {boolean} [isDestructive]
 * @property {() => View} [fields]
 * @property {(fields: Record<string, string>) => (key: Key) => Promise<unknown>} prepare
 *   Validates the fields before any device is changed.
 *
 * @typedef {{ namespace: string, device_id: string }} Key
 * @typedef {Pick<Device, 'device_id'>} Target
 */

const setEnabled = (enabled = false) => () => (/** @type {Key} */ key) =>
  rpc('UpdateDevice', { ...key, enabled, update_mask: 'enabled' });

/** @satisfies {Record<string, Action>} */
export const ACTIONS = {
  Disconnect: {
    done: 'Disconnected',
    effect: 'The session ends, and calls in flight fail. A running agent reconnects.',
    // The device may have reconnected since it was selected.
    prepare: () => async (key) => {
      const { device } = await rpc('GetDevice', { ...key, consistency: 'CONSISTENCY_LINEARIZABLE' });
      return device.session && rpc('DisconnectDevice', { ...key, epoch: device.session.epoch });
    },
  },
  Label: {
    done: 'Labelled',
    effect: 'Assigned labels override the labels that a device reports. Only assigned labels can be removed.',
    fields: () => html`
      ${field('Set', { name: 'set', placeholder: 'site=hz1 floor=2' })}
      ${field('Remove', { name: 'remove', placeholder: 'canary' })}`,
    prepare(fields) {
      const added = parseLabels(fields.set);
      const removed = parseKeys(fields.remove);
      if (!Object.keys(added).length && !removed.length) throw new Error('enter a label to set or to remove');
      const both = removed.find((name) => name in added);
      if (both) throw new Error(`the label ${both} cannot be both set and removed`);
      return async (key) => {
        const { device } = await rpc('GetDevice', { ...key, consistency: 'CONSISTENCY_LINEARIZABLE' });
        const assigned = device.assigned?.labels ?? {};
        const reported = removed.find((name) =>
          Object.hasOwn(device.labels ?? {}, name) && !Object.hasOwn(assigned, name));
        if (reported) throw new Error(`the device itself reports the label ${reported}, so it can only be overridden`);
        const kept = Object.fromEntries(Object.entries(assigned).filter(([name]) => !removed.includes(name)));
        return rpc('UpdateDevice', { ...key, etag: device.etag, labels: { ...kept, ...added }, update_mask: 'labels' });
      };
    },
  },
  Enable: {
    done: 'Enabled',
    effect: 'An enabled device may attach again. A running agent does so within a minute.',
    prepare: setEnabled(true),
  },
  Disable: {
    done: 'Disabled',
    effect: 'A disabled device is disconnected, and can neither attach nor be called until you enable it.',
    isDestructive: true,
    prepare: setEnabled(false),
  },
  Dismiss: {
    done: 'Dismissed',
    effect: 'An offline device is no longer reported as a problem, until it has connected again.',
    prepare: () => (key) => rpc('DismissDevice', key),
  },
  Delete: {
    done: 'Deleted',
    effect: 'The record is deleted and the session ends. '
      + 'This does not block a device: if it may attach again, it gets a new record. '
      + 'A disabled device cannot be deleted, because only its record keeps it out.',
    isDestructive: true,
    prepare: () => (key) => rpc('DeleteDevice', key),
  },
};

/**
 * Repeats a request that the node refused because of a rate limit.
 * @param {() => Promise<unknown>} request
 */
async function patiently(request) {
  for (let retries = 0; ; retries++) {
    try {
      return await request();
    } catch (error) {
      if (!(error instanceof ApiError) || error.status !== 429 || retries === RATE_LIMIT_RETRIES) throw error;
      await new Promise((resolve) => setTimeout(resolve, 1_000));
    }
  }
}

/**
 * Changes devices concurrently, until all are done or `signal` is aborted.
 * @template {Target} T
 * @param {T[]} devices
 * @param {(device: T) => Promise<unknown>} apply
 * @param {AbortSignal} signal
 * @param {(finished: number) => unknown} onProgress
 */
export async function applyToEach(devices, apply, signal, onProgress) {
  /** @type {T[]} */
  const changed = [];
  /** @type {string[]} */
  const failures = [];
  const queue = devices.values();
  onProgress(0);
  await Promise.all(Array.from({ length: CONCURRENCY }, async () => {
    for (const device of queue) {
      if (signal.aborted) return;
      await patiently(() => apply(device)).then(() => changed.push(device), (error) =>
        failures.push(`${device.device_id}: ${error.message}`));
      onProgress(changed.length + failures.length);
    }
  }));
  return { changed, failures };
}

/**
 * Asks for confirmation, and then applies an action to each device, showing the progress.
 * @param {keyof typeof ACTIONS} name
 * @param {Target[]} devices
 * @param {(changed: Target[]) => unknown} onEnd also called if some devices failed or the user stopped
 */
export function confirmAction(name, devices, onEnd) {
  /** @type {Action} */
  const { done, effect, isDestructive, fields, prepare } = ACTIONS[name];
  // The URL may change while requests are still being sent.
  const where = namespace();
  const subject = devices.length === 1 ? devices[0].device_id : plural(devices.length, 'device');
  const names = devices.slice(0, SHOWN_NAMES).map((device) => device.device_id).join(', ');
  /** @type {number | undefined} */
  let finished;

  /** @param {Record<string, string>} values @param {AbortSignal} signal */
  async function submit(values, signal) {
    const apply = prepare(values);
    const { changed, failures } = await applyToEach(
      devices, ({ device_id }) => apply({ namespace: where, device_id }), signal, (total) => (finished = total),
    );
    finished = undefined;
    if (devices.length === 1 && failures.length) throw new Error(failures[0]);
    await onEnd(changed);
    const partial = `${done} ${count(changed.length)} of ${subject}`;
    if (!failures.length) return changed.length === devices.length ? `${done} ${subject}` : `Stopped. ${partial}`;
    openDialog({
      title: partial,
      body: () => html`
        ${callout(
          'bad', `${plural(failures.length, 'device')} failed`, 'They remain selected, so that you can try again.',
        )}
        <pre>${failures.slice(0, 100).join('\n')}</pre>`,
    });
    return '';
  }

  openDialog({
    title: `${name} ${subject}?`,
    body: () => html`
      <p>${effect}</p>
      ${devices.length > 1 && html`<p class="soft">${names}${devices.length > SHOWN_NAMES
        && ` and ${count(devices.length - SHOWN_NAMES)} more`}</p>`}
      ${fields?.()}
      ${devices.length > 1 && finished !== undefined && html`
        <label class="field">
          <progress max=${devices.length} value=${finished} />
          <small>${count(finished)} of ${subject}</small>
        </label>`}`,
    action: name,
    isDestructive,
    submit,
  });
}
