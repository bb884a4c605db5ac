import js from '@eslint/js';

/**
 * Globals that exist in both browsers and Node.js. Access any other global through `globalThis`.
 */
const globals = [
  'AbortController', 'AbortSignal', 'Blob', 'Headers', 'ReadableStream', 'Response', 'TextDecoder', 'TextEncoder', 'URL', 'URLSearchParams',
  'WebSocket', 'atob', 'btoa', 'clearTimeout', 'console', 'crypto', 'document', 'fetch', 'performance', 'queueMicrotask', 'setTimeout',
];

export default [
  js.configs.recommended,
  {
    languageOptions: { globals: Object.fromEntries(globals.map((name) => [name, 'readonly'])) },
    linterOptions: { reportUnusedDisableDirectives: 'error' },
    rules: { eqeqeq: 'error', 'no-var': 'error', 'prefer-const': 'error' },
  },
  {
    files: ['tests/**', 'checks/**', 'src/node/**'],
    languageOptions: { globals: { Buffer: 'readonly', clearInterval: 'readonly', process: 'readonly', setInterval: 'readonly' } },
  },
];
