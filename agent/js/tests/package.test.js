import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import test from 'node:test';

import { VERSION } from '../src/version.js';

test('VERSION matches package.json, which has no dependencies', () => {
  const { version, dependencies } = JSON.parse(readFileSync(new URL('../package.json', import.meta.url), 'utf8'));
  assert.equal(VERSION, version);
  assert.equal(dependencies, undefined);
});

const read = (path) => readFileSync(new URL(path, import.meta.url), 'utf8');

test("the repository's package.json describes this package, for installing from git", () => {
  const root = JSON.parse(read('../../../package.json'));
  const own = JSON.parse(read('../package.json').replaceAll('"./', '"./agent/js/'));
  // `type` would apply to every .js file of the repository, and npm would run scripts and install
  // development dependencies. The nested package.json provides `type` instead.
  for (const field of ['type', 'scripts', 'devDependencies']) delete own[field];
  const files = ['package.json', ...own.files].map((file) => `agent/js/${file}`);
  assert.deepEqual(root, { ...own, files, private: true, '//': root['//'] });
});

test("the licences of both packages are copies of the repository's", () => {
  for (const copy of ['../LICENSE', '../../python/LICENSE']) assert.equal(read(copy), read('../../../LICENSE'));
});
