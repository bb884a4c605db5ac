// Durations and sizes in the syntax of the CLI, which uses the crates `humantime` and `bytesize`.

const SECOND = 1_000_000_000n;

/** The length in nanoseconds and the names of each unit. @type {[bigint, string][]} */
const TIME_UNITS = [
  [1n, 'ns nsec nanos'],
  [1_000n, 'us usec µs'],
  [1_000_000n, 'ms msec millis'],
  [SECOND, 's sec secs second seconds'],
  [60n * SECOND, 'm min mins minute minutes'],
  [3_600n * SECOND, 'h hr hrs hour hours'],
  [86_400n * SECOND, 'd day days'],
  [604_800n * SECOND, 'w wk wks week weeks'],
  [2_630_016n * SECOND, 'M month months'],
  [31_557_600n * SECOND, 'y yr yrs year years'],
];

/** Multiplies the decimal number `whole.fraction` by `unit`, rounding down. @param {bigint} unit */
const scale = (unit, whole = '0', fraction = '') => (BigInt(whole + fraction) * unit) / 10n ** BigInt(fraction.length);

/** Converts `1m 500ms` to the API's `60.500000000s`. Returns `undefined` if the text is invalid. */
export function readDuration(text = '') {
  if (text === '0') return '0s';
  const terms = [...text.matchAll(/\s*(\d+)(?:\.(\d+))?\s*([a-zA-Zµ]+)\s*/gy)];
  if (!terms.length || terms.map(([term]) => term).join('') !== text) return undefined;
  let nanos = 0n;
  for (const [, whole, fraction, name] of terms) {
    const unit = TIME_UNITS.find(([, names]) => names.split(' ').includes(name));
    if (!unit) return undefined;
    nanos += scale(unit[0], whole, fraction);
  }
  return `${nanos / SECOND}.${String(nanos % SECOND).padStart(9, '0')}s`;
}

/** Converts the API's `60.5s` to `1m 500ms`. */
export function writeDuration(duration = '0s') {
  let nanos = scale(SECOND, ...duration.slice(0, -1).split('.'));
  const terms = [];
  for (const [unit, names] of TIME_UNITS.filter(([unit]) => unit <= 86_400n * SECOND).reverse()) {
    if (nanos >= unit) terms.push(`${nanos / unit}${names.split(' ')[0]}`);
    nanos %= unit;
  }
  return terms.join(' ') || '0s';
}

/** Converts `64MiB` or `1.5 GB` to a number of bytes. Returns `undefined` if the text is invalid. */
export function readSize(text = '') {
  const [match, whole, fraction, prefix, binary] = /^(\d+)(?:\.(\d+))?\s*(?:([kmgtpe])(i)?b?|b)$/i.exec(text) ?? [];
  const power = prefix ? 'kmgtpe'.indexOf(prefix.toLowerCase()) + 1 : 0;
  return match ? scale((binary ? 1_024n : 1_000n) ** BigInt(power), whole, fraction) : undefined;
}

/**
 * Formats a size in the largest unit that is exact, or returns `undefined` if there is none.
 * @param {bigint} size
 */
export function writeSize(size) {
  const units = /** @type {const} */ ([['GiB', 1n << 30n], ['MiB', 1n << 20n], ['KiB', 1n << 10n]]);
  const exact = units.find(([, unit]) => size > 0n && size % unit === 0n);
  return exact && `${size / exact[1]}${exact[0]}`;
}
