// Reads the minimum supported browser versions from the README, and looks up the APIs that those
// versions lack in MDN's compatibility data.
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';

const data = createRequire(import.meta.url)('@mdn/browser-compat-data');

const readme = readFileSync(new URL('../README.md', import.meta.url), 'utf8');
const named = /Safari (\d+),\s+Chrome (\d+)\s+and\s+Firefox (\d+)/.exec(readme);
if (!named) throw new Error('README.md must name the oldest browsers as "Safari N, Chrome N and Firefox N"');

export const OLDEST = { safari: Number(named[1]), chrome: Number(named[2]), firefox: Number(named[3]) };

/** The web interfaces that the package uses. All JavaScript built-ins are checked as well. */
const INTERFACES = [
  'AbortController', 'AbortSignal', 'Blob', 'Crypto', 'EventTarget', 'Headers', 'ReadableStream', 'ReadableStreamDefaultReader', 'Response',
  'TextDecoder', 'TextEncoder', 'URL', 'URLSearchParams', 'WebSocket',
];

/** @param {any} feature */
function isSupported({ __compat: { support } }) {
  return Object.entries(OLDEST).every(([browser, version]) => [support[browser]].flat().some((entry) => {
    const added = parseFloat(String(entry.version_added).replace('≤', ''));
    return !entry.flags && !entry.prefix && !entry.alternative_name && added <= version && !(parseFloat(entry.version_removed) <= version);
  }));
}

const owners = { ...data.javascript.builtins, ...Object.fromEntries(INTERFACES.map((name) => [name, data.api[name]])) };

/**
 * All static and instance members of the checked classes.
 * @type {{ owner: string, member: string, isSupported: boolean }[]}
 */
export const MEMBERS = Object.entries(owners).flatMap(([owner, features]) =>
  Object.entries(features).filter(([key, feature]) => key !== '__compat' && feature.__compat).map(([key, feature]) => (
    { owner, member: key.replace(/_static$/, ''), isSupported: isSupported(feature) }
  )),
);

/** Returns true if any supported browser lacks the global `name`. @param {string} name */
export function isNewerGlobal(name) {
  const feature = data.javascript.builtins[name] ?? data.api[name];
  return !!feature?.__compat && !isSupported(feature);
}
