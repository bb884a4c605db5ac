// Rendering. Pages keep their state in plain variables, and the whole view is rendered again after
// every handled event and every response. Preact patches only the differences, which preserves
// focus, selection and scroll positions. Interpolated strings are never parsed as HTML.
import htm from '../vendor/htm/htm.mjs';
import { h, options, render } from '../vendor/preact/preact.mjs';

export const html = htm.bind(h);

/** @type {() => View} */
let root = () => null;
let isScheduled = false;

/** Schedules a render. Calls within one frame are coalesced. */
export function redraw() {
  if (isScheduled) return;
  isScheduled = true;
  requestAnimationFrame(() => {
    isScheduled = false;
    const focused = /** @type {HTMLElement | null} */ (document.activeElement);
    render(root(), document.body);
    // Browsers blur an element whose row moves within a list.
    if (focused?.isConnected && document.activeElement === document.body) focused.focus({ preventScroll: true });
  });
}

/** Makes `view` the content of the document. @param {() => View} view */
export function mount(view) {
  root = view;
  redraw();
}

options.event = (event) => {
  // Forms are handled by scripts. The Content Security Policy forbids submitting them.
  if (event.type === 'submit') event.preventDefault();
  redraw();
  return event;
};
