// Tables with sortable columns and pages. The order and the page are stored in the URL.
import { count } from '../core/format.js';
import { param, withParams } from '../core/router.js';
import { html } from '../core/view.js';

/**
 * The token of the page before each visited page, because the API only pages forward.
 * @type {Map<string, string>}
 */
const previousTokens = new Map();
const MAX_PREVIOUS_TOKENS = 1_000;

let rowToFocus = '';

/** Focuses the row that links to `href` once it is rendered, for a user who returns to a list. */
export function focusRowWhenShown(href = '') {
  rowToFocus = href;
}

/** @param {HTMLElement | null} body */
function restoreFocus(body) {
  if (!body || !rowToFocus || !body.querySelector('a.row')) return;
  const links = /** @type {HTMLElement[]} */ ([...body.querySelectorAll('a.row')]);
  const target = links.find((row) => row.getAttribute('href') === rowToFocus);
  if (target && document.activeElement === document.body && document.getElementById('search')) target.focus();
  rowToFocus = '';
}

/**
 * Follows a row's link, unless the click was on a control or selected text.
 * @param {MouseEvent} event
 */
function openRow({ target, currentTarget }) {
  if (/** @type {Element} */ (target).closest('a, button, input, label, details') || String(getSelection())) return;
  /** @type {HTMLElement | null} */ (/** @type {Element} */ (currentTarget).querySelector('a.row'))?.click();
}

/** The URL's order: `sort=name`, or `sort=-name` for descending. */
export function sortOrder(fallback = '') {
  const sort = param('sort') || fallback;
  return { by: sort.replace(/^-/, ''), isDescending: sort.startsWith('-') };
}

/** @param {Omit<Column<unknown>, 'cell'>} column @param {string} defaultSort */
function heading({ title, sort, class: kind }, defaultSort) {
  if (!title) return html`<th class=${kind}><span class="unseen">Actions</span></th>`;
  if (!sort) return html`<th class=${kind}>${title}</th>`;
  const { by, isDescending } = sortOrder(defaultSort);
  const direction = by !== sort ? undefined : isDescending ? 'descending' : 'ascending';
  const href = withParams({ sort: direction === 'ascending' ? `-${sort}` : sort });
  return html`<th class=${kind} aria-sort=${direction}><a href=${href}>${title}</a></th>`;
}

/**
 * A link of class `row` makes its whole row clickable and reachable with the arrow keys.
 * @template Row
 * @param {Row[]} rows
 * @param {(row: Row) => unknown} keyOf
 * @param {(Column<Row> | false)[]} optionalColumns
 */
export function table(rows, keyOf, optionalColumns, defaultSort = '') {
  const columns = optionalColumns.filter((column) => column !== false);
  return html`
    <div class="table">
      <table>
        <thead><tr>${columns.map((column) => heading(column, defaultSort))}</tr></thead>
        <tbody ref=${(/** @type {HTMLElement | null} */ body) => restoreFocus(body)}>
          ${rows.map((row) => html`
            <tr key=${keyOf(row)} onClick=${openRow}>
              ${columns.map((column) => html`<td class=${column.class}>${column.cell(row)}</td>`)}
            </tr>`)}
        </tbody>
      </table>
    </div>`;
}

/**
 * @param {{ isOutdated: boolean }} list the request; while it is outdated, `next` belongs to other filters
 * @param {{ shown: number, next?: string, total?: number }} page `next` is the response's `next_page_token`
 */
export function pager(list, { shown, next, total }) {
  const token = param('page');
  const offset = Number(param('offset')) || 0;
  if (total === undefined && !token && !next) return null;
  const nextHref = next && !list.isOutdated ? withParams({ page: next, offset: String(offset + shown) }) : '';
  const remember = () => {
    if (previousTokens.size >= MAX_PREVIOUS_TOKENS) previousTokens.clear();
    previousTokens.set(next ?? '', withParams({ page: token, offset: token && String(offset) }));
  };
  const button = (text = '', href = '', onClick = () => {}) =>
    href
      ? html`<a class="button" href=${href} onClick=${onClick}>${text}</a>`
      : html`<button disabled>${text}</button>`;
  const range = shown ? `${count(offset + 1)}–${count(offset + shown)}` : '0';
  return html`
    <footer class="pager">
      <span>${total === undefined ? range : `${range} of ${count(total)}`}</span>
      ${(token || next) && html`
        ${button('First', token && withParams({}))}
        ${button('Previous', previousTokens.get(token))}
        ${button('Next', nextHref, remember)}`}
    </footer>`;
}
