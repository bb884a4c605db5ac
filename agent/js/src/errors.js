// Describes and logs values that user code has thrown. Any operation on such a value can throw
// again: it may lack a prototype, have throwing getters, or be a revoked Proxy. No function here
// throws.

/**
 * Describes a thrown value.
 * @param {any} thrown
 * @returns {string}
 */
export function describe(thrown) {
  for (const attempt of [byToString, byMessage, byJson]) {
    try {
      const description = attempt(thrown);
      if (description) return description;
    } catch {
      // Ignore the error and try the next formatter, which reads different properties.
    }
  }
  return `a value of type ${typeof thrown} without a description`;
}

/** @param {any} thrown */
function byToString(thrown) {
  const text = Array.isArray(thrown) ? '' : String(thrown);
  return typeof thrown === 'object' && /^\[object \w+\]$/.test(text) ? '' : text;
}

/**
 * Describes a value by its `message` and `code`. Other properties are omitted, because they may
 * contain credentials and the description is sent to the caller.
 * @param {any} thrown
 */
function byMessage({ message, code }) {
  if (typeof message !== 'string' || !message) return '';
  return typeof code === 'string' || typeof code === 'number' ? `${message} (code ${code})` : message;
}

/** @param {any} thrown */
function byJson(thrown) {
  const seen = new Set();
  const json = JSON.stringify(thrown, (_, value) => {
    if (typeof value === 'bigint') return String(value);
    if (typeof value !== 'object' || !value) return value;
    if (seen.has(value)) return '[repeated]';
    seen.add(value);
    return value;
  });
  return json === '{}' ? Object.prototype.toString.call(thrown) : json;
}

/**
 * Logs a thrown value, with its stack if the console can print it.
 * @param {string} context
 * @param {unknown} thrown
 */
export function logError(context, thrown) {
  for (const print of [() => thrown, () => describe(thrown)]) {
    try {
      return console.error('rollcall:', `${context}:`, print());
    } catch {
      // Fall back to the description if the value's getters or inspection hooks throw.
    }
  }
}

/**
 * Calls user code and logs its exception or rejection, either of which would otherwise end a
 * Node.js process.
 * @param {string} name
 * @param {() => unknown} callback
 */
export async function callGuarded(name, callback) {
  try {
    await callback();
  } catch (error) {
    logError(`${name} failed`, error);
  }
}
