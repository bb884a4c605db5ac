// Parses a policy file into the API's JSON form. It accepts the same files as
// node/server/src/policy_file.rs, and reports errors in the same words.
import { parse } from '../vendor/smol-toml/parse.js';
import { readGroup } from './group-name.js';
import { POLICY, RULE, RULE_KINDS } from './schema.js';
import { readDuration, readSize } from './units.js';

/** @param {unknown} value @returns {value is Record<string, unknown>} */
const isTable = (value) =>
  typeof value === 'object' && value !== null && !Array.isArray(value) && !(value instanceof Date);

/** @param {unknown} value */
function readUint64(value) {
  const isInteger = typeof value === 'string' || typeof value === 'bigint' || Number.isSafeInteger(value);
  return isInteger && /^\d+$/.test(String(value)) && BigInt(String(value)) < 2n ** 64n ? String(value) : undefined;
}

/**
 * A description of each scalar type, and a conversion that returns `undefined` for invalid values.
 * @type {Record<string, [string, (value: unknown) => unknown]>}
 */
const SCALARS = {
  string: ['a string', (value) => (typeof value === 'string' ? value : undefined)],
  bool: ['true or false', (value) => (typeof value === 'boolean' ? value : undefined)],
  double: ['a number', (value) => (Number.isFinite(value) ? value : undefined)],
  uint32: [
    'a non-negative integer', (value) => (typeof value === 'number' && value >>> 0 === value ? value : undefined),
  ],
  uint64: ['a non-negative integer', readUint64],
  size: ['a size such as "64MiB"', (value) => readUint64(value) ?? readUint64(readSize(String(value)))],
  duration: [
    'a duration such as "5s" or "500ms"', (value) => (typeof value === 'string' ? readDuration(value) : undefined),
  ],
};

/** @param {FieldType} type @param {unknown} value @param {string} location @returns {unknown} */
function readValue(type, value, location) {
  if (Array.isArray(type)) {
    if (!Array.isArray(value)) throw new Error(`${location} must be a list: [...]`);
    return value.map((item, at) => readValue(type[0], item, `${location}[${at}]`));
  }
  if (typeof type === 'object') return readMessage(type, value, location);
  if (type === 'map') {
    if (!isTable(value)) throw new Error(`${location} must be a table of names and values`);
    return Object.fromEntries(
      Object.entries(value).map(([key, item]) => [key, readValue('string', item, `${location}.${key}`)]),
    );
  }
  const [expected, convert] = SCALARS[type];
  const converted = convert(value);
  if (converted !== undefined) return converted;
  const shown = JSON.stringify(value, (_, part) => (typeof part === 'bigint' ? Number(part) : part));
  throw new Error(`${location} must be ${expected}, not ${shown}`);
}

/** @param {Record<string, FieldType>} fields @param {unknown} value @param {string} location */
function readMessage(fields, value, location) {
  const names = Object.keys(fields).join(', ') || 'no fields';
  if (!isTable(value)) throw new Error(`${location} must be a table with ${names}`);
  const alternatives = fields === RULE
    ? Object.keys(RULE_KINDS)
    : fields === RULE_KINDS.fallback ? ['answer', 'group'] : [];
  const present = alternatives.filter((name) => name in value).map((name) => `\`${name}\``);
  if (present.length > 1) throw new Error(`${location} has ${present.join(' and ')}: only one of them is allowed`);
  const message = Object.fromEntries(Object.entries(value).map(([name, item]) => {
    const inner = location ? `${location}.${name}` : name;
    if (!Object.hasOwn(fields, name)) throw new Error(`${inner} is unknown; expected ${names}`);
    return [name, readValue(fields[name], item, inner)];
  }));
  // Protobuf cannot distinguish an empty name or list from an absent one, which selects everything.
  if (fields === POLICY && message.group === '') {
    throw new Error(`${location}.group is empty: name a group, or write "*" for all groups`);
  }
  if (fields === POLICY && message.namespace === '') {
    throw new Error(`${location}.namespace is empty: name a namespace, or omit it`);
  }
  if (fields === RULE) {
    const [name] = Object.entries(message.when ?? {})
      .find(([, list]) => typeof list === 'object' && !Object.keys(list).length) ?? [];
    if (name) {
      throw new Error(`${location}.when.${name}: an empty list would match all calls: omit it if that is intended`);
    }
  }
  return message;
}

/**
 * Parses a policy file, as JSON if it starts with `{` and otherwise as TOML. Throws the first
 * problem, with its location in the file.
 * @returns {Policy[]}
 */
export function readPolicies(text = '') {
  const content = text.replace(/^\uFEFF/, '');
  const file = content.trimStart().startsWith('{')
    ? JSON.parse(content)
    : parse(content, { integersAsBigInt: 'asNeeded' });
  const { policies = [] } = /** @type {{ policies?: Policy[] }} */ (readMessage({ policies: [POLICY] }, file, ''));
  return policies.map((policy) => ({ ...policy, group: readGroup(policy.group) }));
}
