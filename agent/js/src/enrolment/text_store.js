// Stores a device's key as JSON, in a file or in a `KeyStore` of the application.
/** @import { KeyRecord, RecordStore } from './record.js' */
import { isAbsent } from '../arguments.js';
import { corrupt } from './record.js';

/**
 * @param {string} name
 * @param {import('../../index.js').KeyStore} store
 * @param {RecordStore['servers']} servers
 * @returns {RecordStore}
 */
export function textStore(name, store, servers) {
  return {
    name,
    servers,
    needsStrings: true,
    async update(change) {
      const stored = parse(await store.load());
      const changed = change(stored);
      if (!changed) return stored;
      const text = `${JSON.stringify(changed, undefined, 2)}\n`;
      await (!stored && store.create ? store.create(text) : store.save(text));
      // Read the record back: another process may have created it first, and a key that was not
      // stored must not use up an enrolment token.
      const saved = parse(await store.load());
      if (!saved) throw new Error('load() does not return what was saved');
      return saved;
    },
  };
}

/**
 * @param {unknown} text
 * @returns {KeyRecord | undefined}
 */
function parse(text) {
  if (isAbsent(text)) return undefined;
  if (typeof text !== 'string') throw new Error('load() must return a string, or undefined if nothing is stored');
  let record;
  try {
    record = JSON.parse(text.trim());
  } catch {
    throw corrupt();
  }
  if (typeof record?.device !== 'string') throw corrupt();
  return record;
}
