// The syntax of device searches and label lists: `phone group:sign node:n1 site="Hall 3"`.

const QUOTED = String.raw`"(?:\\.|[^"\\])*"`;
const TERM = new RegExp(String.raw`(?:(${QUOTED}|[^\s:="]+)([:=]))?(${QUOTED}|[^\s"]+)`, 'g');

const unquote = (word = '') => (word.startsWith('"') ? word.slice(1, -1).replace(/\\(["\\])/g, '$1') : word);

/** Quotes a value if it contains characters that the syntax uses. */
export const quote = (word = '') => (/^[^\s:="]+$/.test(word) ? word : `"${word.replace(/["\\]/g, '\\$&')}"`);

/** Parses a search into the filters of `ListDevices`. */
export function parseSearch(text = '') {
  /** @type {{ id_contains?: string, group?: string, node?: string, labels: Labels }} */
  const filters = { labels: Object.create(null) };
  for (const [term, key, sign, value] of text.matchAll(TERM)) {
    if (sign === '=') filters.labels[unquote(key)] = unquote(value);
    else if (key === 'group' || key === 'node') filters[key] = unquote(value);
    else filters.id_contains = key ? term : unquote(value);
  }
  return filters;
}

/** Parses `site=hz1 floor=2`, and throws on a term that is not a label. @returns {Labels} */
export function parseLabels(text = '') {
  return Object.fromEntries([...text.matchAll(TERM)].map(([term, key, sign, value]) => {
    if (sign !== '=') throw new Error(`“${term}” is not a label: write KEY=VALUE`);
    return [unquote(key), unquote(value)];
  }));
}

/** Splits a list of names at spaces and commas. Names may be quoted. */
export const parseNames = (text = '') =>
  (text.match(new RegExp(String.raw`${QUOTED}|[^\s,"]+`, 'g')) ?? []).map(unquote);
