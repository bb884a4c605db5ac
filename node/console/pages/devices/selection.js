// The devices that are selected for a bulk action. The selection is a fixed set of IDs, so an action
// never applies to devices that match only later. It persists across pages, but not across searches.
import { rpc } from '../../core/api.js';
import { capitalize, count } from '../../core/format.js';
import { html, redraw } from '../../core/view.js';
import { openDialog } from '../../ui/dialog.js';
import { callout } from '../../ui/layout.js';
import { ACTIONS, confirmAction } from './actions.js';

/** Each device takes one request, so larger changes belong in the CLI. */
const MAX_SELECTED = 25_000;

export class Selection {
  /** @type {Map<string, import('./actions.js').Target>} */
  #devices = new Map();
  #isLoading = false;
  /** Counts the calls of `clear`, each of which cancels a running "Select all". */
  #generation = 0;
  #filters;
  #list;
  #onChange;

  /**
   * @param {() => object} filters the list's current filters
   * @param {{ isOutdated: boolean }} list while it is outdated, the rows belong to previous filters
   * @param {() => unknown} onChange called after an action
   */
  constructor(filters, list, onChange) {
    this.#filters = filters;
    this.#list = list;
    this.#onChange = onChange;
  }

  clear() {
    this.#devices.clear();
    this.#generation++;
  }

  /** The column of checkboxes. @param {Device[]} visible @returns {Column<Device>} */
  column(visible) {
    const checkbox = (label = '', /** @type {Device[]} */ devices) => html`
      <label class="check">
        <input type="checkbox" aria-label=${label} disabled=${this.#list.isOutdated}
          checked=${devices.every((device) => this.#devices.has(device.device_id))}
          onClick=${(/** @type {FieldEvent} */ event) =>
            this.#list.isOutdated || this.#set(devices, event.currentTarget.checked)} />
      </label>`;
    return {
      title: checkbox('Select all on this page', visible),
      class: 'tight',
      cell: (device) => checkbox(`Select ${device.device_id}`, [device]),
    };
  }

  /** The bar of actions, if any device is selected. @param {DeviceList} [list] */
  toolbar({ devices = [], total_size: total = '0' } = {}) {
    if (!this.#devices.size) return null;
    const shown = devices.filter((device) => this.#devices.has(device.device_id)).length;
    const hidden = this.#devices.size - shown;
    const names = /** @type {(keyof typeof ACTIONS)[]} */ (Object.keys(ACTIONS));
    const act = (/** @type {keyof typeof ACTIONS} */ name) => confirmAction(name, [...this.#devices.values()], (finished) => {
      this.#set(finished, false);
      return this.#onChange();
    });
    return html`
      <div class="bulk" role="toolbar" aria-label="Bulk actions">
        <b>${count(this.#devices.size)} selected</b>
        ${hidden > 0 && html`<span class="soft">${count(hidden)} not on this page</span>`}
        ${shown === devices.length && Number(total) > this.#devices.size && html`
          <button class="plain" disabled=${this.#isLoading} onClick=${() => this.#selectMatching(Number(total))}>
            Select all ${count(total)}
          </button>`}
        <button class="plain" onClick=${() => this.clear()}>Clear</button>
        <span class="actions">${names.map((name) =>
          html`<button disabled=${this.#isLoading} onClick=${() => act(name)}>${name}</button>`)}</span>
      </div>`;
  }

  /** @param {import('./actions.js').Target[]} devices @param {boolean} isSelected */
  #set(devices, isSelected) {
    for (const { device_id: id } of devices) {
      if (isSelected) this.#devices.set(id, { device_id: id });
      else this.#devices.delete(id);
    }
  }

  /** Replaces the selection with all devices that match the filters. @param {number} total */
  async #selectMatching(total) {
    const filters = this.#filters();
    const generation = this.#generation;
    /** @type {Device[]} */
    const matching = [];
    this.#isLoading = true;
    try {
      let token = '';
      do {
        if (Math.max(total, matching.length) > MAX_SELECTED) {
          throw new Error(
            `at most ${count(MAX_SELECTED)} devices can be selected: narrow the search, or use the CLI with a selector`,
          );
        }
        const page = await rpc('ListDevices', { ...filters, page_size: 1_000, page_token: token });
        matching.push(...(page.devices ?? []));
        token = page.next_page_token ?? '';
      } while (token);
      if (generation === this.#generation) {
        this.#devices.clear();
        this.#set(matching, true);
      }
    } catch (error) {
      openDialog({
        title: 'Cannot select all devices',
        body: () => callout('bad', capitalize(/** @type {Error} */ (error).message)),
      });
    }
    this.#isLoading = false;
    redraw();
  }
}
