// The syntax of device searches and label lists: `phone group:sign node:n1 site="Hall 3"`. The
// results select the targets of bulk actions, so a term that cannot apply is an error, never skipped.

const QUOTED = String.raw`"(?:\\.|[^"\\])*"`;
/** A separator, then an optional key with its sign, then a value. */
const TERM = new RegExp(String.raw`([\s,]*)((?:(${QUOTED}|[^\s,:="]+)([:=]))?(${QUOTED}|[^\s,"]+))(?![^\s,])`, 'gy');

const unquote = (word = '') => (word.startsWith('"') ? word.slice(1, -1).replace(/\\(["\\])/g, '$1') : word);

/** Quotes a value if it contains characters that the syntax uses. */
export const quote = (word = '') => (/^[^\s,:="!]+$/.test(word) ? word : `"${word.replace(/["\\]/g, '\\$&')}"`);

/** The term that searches for a label. */
export const labelTerm = (key = '', value = '') => `${quote(key)}=${quote(value)}`;

/** Splits `text` at spaces and commas, and throws if a quote is unclosed or misplaced. */
function terms(text = '') {
  const found = [...text.matchAll(TERM)];
  const rest = text.slice(found.map(([match]) => match).join('').length).replace(/^[\s,]+/, '');
  if (rest) throw new Error(`“${rest}” has an unclosed or misplaced quote`);
  return found.map(([, separator, term, key, sign, value]) => ({ separator, term, key, sign, value }));
}

/** @param {Labels} labels @param {ReturnType<typeof terms>[0]} term */
function addLabel(labels, { term, key, value }) {
  if (key.endsWith('!') || value.startsWith('=')) throw new Error(`“${term}” is not supported: write KEY=VALUE`);
  if (unquote(key) in labels) throw new Error(`the label ${key} is given twice`);
  labels[unquote(key)] = unquote(value);
}

/** Parses a search into the filters of `ListDevices`, and throws if they cannot express it. */
export function parseSearch(text = '') {
  /** @type {{ id_contains?: string, group?: string, node?: string, labels: Labels }} */
  const filters = { labels: Object.create(null) };
  for (const found of terms(text)) {
    const { separator, term, key, sign, value } = found;
    if (sign === '=') {
      addLabel(filters.labels, found);
      continue;
    }
    const name = key === 'group' || key === 'node' ? key : 'id_contains';
    const wanted = key && name === 'id_contains' ? term : unquote(value);
    if (!wanted || /^(group:|node:|[^"]+=)$/.test(term)) throw new Error(`“${term}” needs a value`);
    if (!key && separator.includes(',')) {
      throw new Error(`“${term}” follows a comma: lists are not supported, and a value with a comma needs quotes`);
    }
    if (filters[name]) {
      throw new Error(name === 'id_contains'
        ? 'search for only one part of the ID, in quotes if it contains spaces'
        : `search for only one ${name} at a time`);
    }
    filters[name] = wanted;
  }
  return filters;
}

/** Parses `site=hz1 floor=2`, and throws on a term that is not a label. */
export function parseLabels(text = '') {
  /** @type {Labels} */
  const labels = Object.create(null);
  for (const found of terms(text)) {
    if (found.sign !== '=') throw new Error(`“${found.term}” is not a label: write KEY=VALUE`);
    addLabel(labels, found);
  }
  return labels;
}

/** Parses a list of label keys, and throws on a term that has a value. */
export const parseKeys = (text = '') =>
  terms(text).map(({ term, sign }) => {
    if (sign === '=') throw new Error(`“${term}” is not a key: write only the part before =`);
    return unquote(term);
  });

/** Splits a list of names at spaces and commas. Names may be quoted. */
export const parseNames = (text = '') =>
  (text.match(new RegExp(String.raw`${QUOTED}|[^\s,"]+`, 'g')) ?? []).map(unquote);
