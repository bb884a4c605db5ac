// Keyboard shortcuts: `/` focuses the search, the arrows move between rows, and Escape goes back.
import { link, path } from './router.js';

/** @param {KeyboardEvent} event */
export function handleKey(event) {
  if (event.ctrlKey || event.metaKey || event.altKey || document.querySelector('dialog[open]')) return;
  const target = /** @type {HTMLElement} */ (event.target);
  const search = document.getElementById('search');
  const isTyping = target.matches('input:not([type=checkbox]), textarea, select');
  const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
  if (event.key === 'Escape' && isTyping) {
    target.blur();
  } else if (event.key === 'Escape' && path()[1]) {
    history.back();
  } else if (event.key === '/' && !isTyping) {
    if (search) search.focus();
    else location.hash = link(['devices']);
  } else if (step && (!isTyping || target === search)) {
    const rows = /** @type {HTMLElement[]} */ ([search, ...document.querySelectorAll('a.row')].filter(Boolean));
    const next = rows[Math.max(rows.indexOf(target), search ? 0 : -1) + step];
    if (!next) return;
    next.focus();
  } else {
    return;
  }
  event.preventDefault();
}
