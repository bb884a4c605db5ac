import settings from '../../agent/js/eslint.config.js';

/** Browser globals that the shared configuration lacks. */
const globals = [
  'Text', 'TextDecoderStream', 'addEventListener', 'getSelection', 'history', 'innerHeight', 'innerWidth', 'location', 'requestAnimationFrame', 'sessionStorage',
  'setInterval',
];

export default [...settings, { languageOptions: { globals: Object.fromEntries(globals.map((name) => [name, 'readonly'])) } }];
