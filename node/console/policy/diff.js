// A line-by-line comparison of two texts, by their longest common subsequence. The time is
// quadratic, which is acceptable because a policy has at most 64 rules of up to five lines.

/** @returns {{ sign: ' ' | '+' | '-', line: string }[]} */
export function diffLines(before = '', after = '') {
  const [old, fresh] = [before, after].map((text) => text.trimEnd().split('\n'));
  // `common[i][j]` is the length of the longest common subsequence from lines `i` and `j` onwards.
  const common = Array.from({ length: old.length + 1 }, () => new Uint16Array(fresh.length + 1));
  for (let i = old.length - 1; i >= 0; i--) {
    for (let j = fresh.length - 1; j >= 0; j--) {
      common[i][j] = old[i] === fresh[j] ? common[i + 1][j + 1] + 1 : Math.max(common[i + 1][j], common[i][j + 1]);
    }
  }
  /** @type {ReturnType<typeof diffLines>} */
  const lines = [];
  for (let i = 0, j = 0; i < old.length || j < fresh.length; ) {
    if (old[i] === fresh[j]) {
      lines.push({ sign: ' ', line: old[i++] });
      j++;
    } else if (j === fresh.length || (i < old.length && common[i + 1][j] >= common[i][j + 1])) {
      lines.push({ sign: '-', line: old[i++] });
    } else {
      lines.push({ sign: '+', line: fresh[j++] });
    }
  }
  return lines;
}
