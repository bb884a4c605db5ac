// The modal dialog for confirmations and short forms. A failure is shown in the dialog, so that the
// user can correct the input.
import { isInDoubt } from '../core/api.js';
import { capitalize } from '../core/format.js';
import { html, redraw } from '../core/view.js';
import { callout } from './layout.js';
import { showToast } from './toast.js';

/**
 * @typedef {object} Dialog
 * @property {string} title
 * @property {() => View} body
 * @property {string} [action] The label of the submit button. Without it, the dialog only informs.
 * @property {boolean} [isDestructive]
 * @property {(fields: Record<string, string>, signal: AbortSignal) => Promise<string | void>} [submit]
 *   Returns the message for a toast. `signal` is aborted if the user closes the dialog.
 */

/** @type {(Dialog & { controller: AbortController, isBusy?: boolean, error?: string }) | undefined} */
let current;

/** @param {Dialog} options */
export function openDialog(options) {
  current = { ...options, controller: new AbortController() };
  redraw();
}

export function closeDialog() {
  current?.controller.abort();
  current = undefined;
}

/** @param {SubmitEvent} event */
async function submit(event) {
  const opened = current;
  if (!opened?.submit || opened.isBusy) return;
  const fields = Object.fromEntries(new FormData(/** @type {HTMLFormElement} */ (event.currentTarget)));
  Object.assign(opened, { isBusy: true, error: '' });
  try {
    const message = await opened.submit(/** @type {Record<string, string>} */ (fields), opened.controller.signal);
    if (message) showToast(message);
    // `submit` may have opened another dialog.
    if (current === opened) current = undefined;
  } catch (error) {
    const doubt = isInDoubt(error) ? '. The request may still have taken effect.' : '';
    Object.assign(opened, { isBusy: false, error: /** @type {Error} */ (error).message + doubt });
  }
  redraw();
}

/** @param {HTMLDialogElement | null} element */
function show(element) {
  if (element) queueMicrotask(() => element.isConnected && element.showModal());
}

export function dialog() {
  if (!current) return null;
  const { title, body, action, isDestructive, isBusy, error } = current;
  const dismissal = !action ? 'Close' : isBusy ? 'Stop' : action.startsWith('Cancel') ? 'Back' : 'Cancel';
  // Closing the element, rather than only removing it, returns the focus to the opening button.
  const close = (/** @type {FieldEvent} */ { currentTarget }) => currentTarget.closest('dialog')?.close();
  return html`
    <dialog key=${title} ref=${show} aria-label=${title} onClose=${closeDialog}>
      <form onSubmit=${submit}>
        <h2>${title}</h2>
        ${body()}
        ${error && callout('bad', capitalize(error))}
        <footer class="actions">
          <button type="button" autofocus=${dismissal === 'Back'} onClick=${close}>${dismissal}</button>
          ${action && html`<button class=${isDestructive ? 'danger' : 'primary'} disabled=${isBusy}>${action}</button>`}
        </footer>
      </form>
    </dialog>`;
}
