// A transient message with the result of an action.
import { html, redraw } from '../core/view.js';
import { icon } from './icons.js';

const VISIBLE_MS = 6_000;

let message = '';
let timer = 0;

export function showToast(text = '') {
  message = text;
  clearTimeout(timer);
  if (text) timer = setTimeout(showToast, VISIBLE_MS);
  redraw();
}

export const toast = () => html`<div class="toast" role="status">${message && html`${icon('good')}${message}`}</div>`;
