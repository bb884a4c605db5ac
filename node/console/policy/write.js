// Formats a policy as TOML, in the style of docs/operating/policies.md.
import { writeGroup } from './group-name.js';
import { POLICY, RULE } from './schema.js';
import { writeDuration, writeSize } from './units.js';

/** Escapes invisible characters too, so that a name cannot disguise the text around it. */
const string = (text = '') =>
  JSON.stringify(text).replace(/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu, (character) => {
    const code = Number(character.codePointAt(0)).toString(16);
    return code.length > 4 ? `\\U${code.padStart(8, '0')}` : `\\u${code.padStart(4, '0')}`;
  });

const key = (name = '') => (/^[\w-]+$/.test(name) ? name : string(name));

/**
 * Formats a value on one line. `type` is absent for the fields of a newer node.
 * @param {unknown} value
 * @param {FieldType} [type]
 * @returns {string}
 */
export function inline(value, type) {
  if (type === 'duration') return string(writeDuration(String(value)));
  if (type === 'size' || type === 'uint64') {
    const amount = BigInt(String(value));
    const size = type === 'size' && writeSize(amount);
    // TOML integers are limited to 63 bits.
    return size || amount >= 2n ** 63n ? string(size || String(amount)) : String(amount);
  }
  if (Array.isArray(value)) return `[${value.map((item) =>
    inline(item, Array.isArray(type) ? type[0] : undefined)).join(', ')}]`;
  if (typeof value !== 'object' || value === null) return typeof value === 'string' ? string(value) : String(value);
  const pairs = assignments(value, typeof type === 'object' && !Array.isArray(type) ? type : undefined);
  return pairs.length ? `{ ${pairs.join(', ')} }` : '{}';
}

/**
 * Formats fields in the order of the schema, and the entries of a map by name.
 * @param {object} table
 * @param {Record<string, FieldType>} [fields]
 */
function assignments(table, fields = {}) {
  const order = Object.keys(fields);
  return Object.entries(table)
    .filter(([, value]) => value !== undefined)
    .sort(([one], [other]) => order.indexOf(one) - order.indexOf(other) || (one < other ? -1 : 1))
    .map(([name, value]) => `${key(name)} = ${inline(value, order.includes(name) ? fields[name] : undefined)}`);
}

/** Formats a policy for `readPolicies`, omitting its etag. @param {Policy} policy */
export function writePolicy({ rules = [], namespace, group, ...rest }) {
  const known = Object.fromEntries(Object.entries(rest).filter(([name]) => name !== 'etag' && name in POLICY));
  const head = {
    namespace: namespace && namespace !== 'default' ? namespace : undefined,
    group: writeGroup(group),
    ...known,
  };
  const tables = [
    ['[[policies]]', ...assignments(head, POLICY)],
    ...rules.map((rule) => ['[[policies.rules]]', ...assignments(rule, RULE)]),
  ];
  return `${tables.map((lines) => lines.join('\n')).join('\n\n')}\n`;
}
