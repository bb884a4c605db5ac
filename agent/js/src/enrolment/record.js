// The record that a device stores about its key, and the interface of the stores.
/** @import { KeyPair, LastSession } from './keys.js' */
import { signingKey } from './keys.js';

/**
 * @typedef {object} KeyRecord
 * @property {string} device `NAMESPACE/ID`
 * @property {KeyPair} [key] the key that the cluster has accepted
 * @property {KeyPair} [newKey] a key whose enrolment is not confirmed yet
 * @property {LastSession} [session] a session that was opened with `key`
 * @property {boolean} [isRevoked] whether a node has reported `key` as revoked
 */

/**
 * @typedef {object} RecordStore
 * @property {string} name identifies the store in error messages
 * @property {boolean} needsStrings whether private keys must be exported
 * @property {import('./stored_servers.js').ServerStore} [servers] holds the learned addresses. IndexedDB
 *   needs none, because browsers use only their configured addresses.
 * @property {(change: (stored: KeyRecord | undefined) => KeyRecord | undefined) => Promise<KeyRecord | undefined>} update
 *   reads the record and, if `change` returns a replacement, stores that durably. Resolves with the
 *   record that is stored afterwards, which may be that of a concurrent writer.
 */

/**
 * Throws unless a store has returned a usable record for `device`.
 * @param {KeyRecord} record
 * @param {string} device
 */
export async function checkRecord(record, device) {
  if (typeof record.device === 'string' && record.device !== device) throw new Error(`it holds the key of device ${JSON.stringify(record.device)}`);
  const keys = [record.key, record.newKey].flatMap((key) => key ?? []);
  const isUsable = async (/** @type {KeyPair} */ key) => typeof key.publicKey === 'string' && (await signingKey(key).catch(() => undefined))?.type === 'private';
  const hasKeys = keys.length > 0 && (await Promise.all(keys.map(isUsable))).every(Boolean);
  const { session } = record;
  const hasValidSession = !session || (/^\d+$/.test(session.epoch) && typeof session.resumeToken === 'string');
  if (record.device !== device || !hasKeys || !hasValidSession) throw corrupt();
}

/** The error for an unusable record. It never quotes the record, which contains a private key. */
export const corrupt = () => new Error('its content is not a device key of this package; restore it, or delete it and enrol again');
