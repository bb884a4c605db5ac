// Form controls.
import { param, setParams } from '../core/router.js';
import { html } from '../core/view.js';
import { icon } from './icons.js';
import { showToast } from './toast.js';

const DEBOUNCE_MS = 250;

/** @param {string} id @param {string[]} [values] */
const datalist = (id, values) =>
  values && html`<datalist id=${id}>${values.map((value) => html`<option key=${value} value=${value} />`)}</datalist>`;

/**
 * A labelled input, or a text area if `rows` is set.
 * @param {string} label
 * @param {{ name: string, suggestions?: string[] } & Record<string, unknown>} attributes
 * @param {View} [hint]
 */
export function field(label, { suggestions, ...attributes }, hint) {
  const list = suggestions && `suggested-${attributes.name}`;
  return html`
    <label class="field">
      <span>${label}</span>
      <${attributes.rows ? 'textarea' : 'input'} autocomplete="off" autocapitalize="off" spellcheck=${false}
        list=${list} ...${attributes} />
      ${datalist(list ?? '', suggestions)}
      ${hint && html`<small>${hint}</small>`}
    </label>`;
}

/**
 * The attributes that connect a field to the property `name` of `values`.
 * @template {string} Name
 * @param {Record<NoInfer<Name>, string>} values
 * @param {Name} name
 */
export const bind = (values, name) => ({
  name,
  value: values[name],
  onInput: (/** @type {FieldEvent} */ event) => (values[name] = event.currentTarget.value),
});

/**
 * A checkbox for the property `name` of `values`.
 * @template {string} Name
 * @param {string} label
 * @param {Record<NoInfer<Name>, boolean>} values
 * @param {Name} name
 */
export const checkbox = (label, values, name) => html`
  <label class="check labelled">
    <input type="checkbox" name=${name} checked=${values[name]}
      onClick=${(/** @type {FieldEvent} */ event) => (values[name] = event.currentTarget.checked)} />
    ${label}
  </label>`;

/** The filter fields whose text is not yet in the URL. @type {WeakMap<Element, number>} */
const pending = new WeakMap();

/**
 * An input for the URL parameter `name`. The page's main filter has `isSearch`.
 * @param {string} name
 * @param {{ label: string, placeholder?: string, suggestions?: string[], isSearch?: boolean }} options
 */
export function filterField(name, { label, placeholder = label, suggestions, isSearch }) {
  const onInput = (/** @type {FieldEvent} */ { currentTarget: input }) => {
    clearTimeout(pending.get(input));
    pending.set(input, setTimeout(() => {
      pending.delete(input);
      if (input.isConnected) setParams({ [name]: input.value.trim() });
    }, DEBOUNCE_MS));
  };
  const followUrl = (/** @type {HTMLInputElement | null} */ input) => {
    if (input && !pending.has(input) && input.value.trim() !== param(name)) input.value = param(name);
  };
  return html`
    <label class="filter ${isSearch ? 'search' : ''}">
      ${isSearch && icon('search')}
      <input id=${isSearch ? 'search' : undefined} name=${name} aria-label=${label}
        placeholder=${placeholder} autocomplete="off" autocapitalize="off" spellcheck=${false}
        list=${suggestions && `suggested-filter-${name}`} ref=${followUrl} onInput=${onInput} />
      ${isSearch && html`<kbd>/</kbd>`}
      ${datalist(`suggested-filter-${name}`, suggestions)}
    </label>`;
}

/**
 * A segmented control.
 * @param {string[]} names
 * @param {string} current
 * @param {(name: string) => unknown} choose
 */
export const choice = (names, current, choose) => html`
  <div class="choice" role="group">
    ${names.map((name) =>
      html`<button type="button" aria-pressed=${name === current} onClick=${() => choose(name)}>${name}</button>`)}
  </div>`;

/** Preformatted text with a button that copies it. */
export function copyable(text = '') {
  const copy = (/** @type {FieldEvent} */ { currentTarget }) => {
    // `navigator.clipboard` requires a secure context.
    getSelection()?.selectAllChildren(/** @type {Element} */ (currentTarget.previousElementSibling));
    showToast(document.execCommand('copy') ? 'Copied' : 'Selected. Press Ctrl-C to copy.');
  };
  return html`<div class="code"><pre>${text}</pre><button type="button" onClick=${copy}>Copy</button></div>`;
}
