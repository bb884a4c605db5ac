export { default } from '../console/eslint.config.mjs';
