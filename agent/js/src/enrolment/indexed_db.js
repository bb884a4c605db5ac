// Stores a device's key in IndexedDB, as a `CryptoKey` that scripts can use but cannot export.
/** @import { RecordStore } from './record.js' */

const DATABASE = 'rollcall';
const KEYS = 'device-keys';

/**
 * @param {string} device `NAMESPACE/ID`
 * @returns {RecordStore}
 */
export function indexedDbStore(device) {
  if (!globalThis.indexedDB) throw new TypeError('this runtime has no IndexedDB to store the device key in; pass enrolment.store');
  return {
    name: `the IndexedDB database "${DATABASE}"`,
    needsStrings: false,
    async update(change) {
      // Connect for each update, because an open connection blocks deleting the database, and
      // browsers close the connections of suspended pages.
      const database = await open();
      try {
        return await transact(database, device, change);
      } finally {
        database.close();
      }
    },
  };
}

/** @returns {Promise<IDBDatabase>} */
function open() {
  return new Promise((resolve, reject) => {
    const request = globalThis.indexedDB.open(DATABASE, 1);
    request.onupgradeneeded = () => request.result.createObjectStore(KEYS);
    request.onsuccess = () => resolve(request.result);
    request.onerror = () => reject(request.error);
  });
}

/**
 * Reads and writes in one transaction, so that tabs that start together agree on one key.
 * @param {IDBDatabase} database
 * @param {string} device
 * @param {Parameters<RecordStore['update']>[0]} change
 * @returns {ReturnType<RecordStore['update']>}
 */
function transact(database, device, change) {
  return new Promise((resolve, reject) => {
    const transaction = database.transaction(KEYS, 'readwrite', { durability: 'strict' });
    const keys = transaction.objectStore(KEYS);
    const request = keys.get(device);
    request.onsuccess = () => {
      try {
        const changed = change(request.result);
        if (changed) keys.put(changed, device);
        transaction.oncomplete = () => resolve(changed ?? request.result);
      } catch (error) {
        // Some private browsing modes cannot store a `CryptoKey`.
        reject(error);
      }
    };
    transaction.onabort = () => reject(transaction.error);
  });
}
