// Fails if the code that browsers load uses syntax or APIs that the oldest supported browsers lack.
//
// The check has no type information, so it reports `value.name` only if no supported class has a
// member of that name. tests/browser.test.js covers the remaining cases by running the package in a
// browser with all newer APIs removed.
import { readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';

import { build, transform } from 'esbuild';
import { Linter } from 'eslint';

import { isNewerGlobal, MEMBERS, OLDEST } from './browser_support.js';

/**
 * Property names to ignore, because the package's own objects share them with newer APIs. The
 * package also reads `signal.reason`, but tolerates `undefined`.
 */
const OWN_NAMES = new Set(['bytes', 'cause', 'drop', 'load', 'reason', 'store', 'take', 'timeout']);

const supportedNames = new Set(MEMBERS.filter(({ isSupported }) => isSupported).map(({ member }) => member));
const newer = MEMBERS.filter(({ isSupported }) => !isSupported);

/** @type {import('eslint').Rule.RuleModule} */
const newerApis = {
  create: (context) => ({
    MemberExpression(node) {
      if (node.computed || node.property.type !== 'Identifier') return;
      const { name } = node.property;
      const object = context.sourceCode.getText(node.object);
      const isAmbiguous = supportedNames.has(name) || OWN_NAMES.has(name);
      const api = newer.find(({ owner, member }) => member === name && (owner === object || !isAmbiguous));
      if (api) context.report({ node, message: `${api.owner}.${name} is too new` });
    },
    'ChainExpression CallExpression > SpreadElement': (/** @type {import('eslint').Rule.Node} */ node) => {
      context.report({ node, message: 'spread arguments in an optional chain crash older versions of Chrome' });
    },
    Program(node) {
      const scope = context.sourceCode.getScope(node);
      for (const { identifier } of [...scope.through, ...scope.variables.flatMap(({ references }) => references)]) {
        if (isNewerGlobal(identifier.name)) context.report({ node: identifier, message: `${identifier.name} is too new` });
      }
    },
  }),
};

/** @param {string} code */
async function problemsOf(code) {
  const config = { plugins: { browsers: { rules: { newerApis } } }, rules: { 'browsers/newerApis': /** @type {const} */ ('error') } };
  const problems = new Linter().verify(code, config).map(({ line, message }) => `line ${line}: ${message}`);
  // Compare esbuild's output for `esnext` and the oldest browsers: it differs if syntax is too new.
  const target = Object.entries(OLDEST).map(([browser, version]) => browser + version);
  // Mark `?.` as supported. esbuild would rewrite it for Chrome before 91 because of a bug with
  // spread arguments (`a?.b(...c)`), but the `newerApis` rule already rejects that form.
  const supported = { 'optional-chain': true };
  const [latest, oldest] = await Promise.all([transform(code, { target: 'esnext' }), transform(code, { target, supported })]);
  return latest.code === oldest.code ? problems : [...problems, `uses syntax that is too new for ${target.join(', ')}`];
}

for (const sample of ['URL.canParse(a)', 'a.at(-1)', 'signal.throwIfAborted()', 'structuredClone(a)', 'class A { static { a(); } }', 'a(/(?<=a)b/)']) {
  if (!(await problemsOf(sample)).length) throw new Error(`the check does not detect ${sample}`);
}

const root = fileURLToPath(new URL('..', import.meta.url));
const { metafile } = await build({ entryPoints: ['index.js'], absWorkingDir: root, bundle: true, format: 'esm', metafile: true, write: false });
for (const path of Object.keys(metafile.inputs)) {
  for (const problem of await problemsOf(readFileSync(root + path, 'utf8'))) {
    console.error(`${path}: ${problem}`);
    process.exitCode = 1;
  }
}
