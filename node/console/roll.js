// The results of a device search, sorted by id, loaded in pages and updated by a watch.
import { ask, pause, stream } from './api.js';
import { redraw } from './dom.js';
import { namespace } from './routes.js';

const PAGE = 500;
const RETRY = 2_000;
/**
 * The maximum cursor position. A watch that starts here skips all changes at its registry index,
 * because the list read at that index already includes them.
 */
const LAST_POSITION = 4_294_967_295;

/** Parses `phone group:sign site=hz1 node:n1`; values may be quoted. @param {string} text */
function parse(text) {
  /** @type {Query} */
  const found = { id: '', group: '', node: '', labels: {} };
  for (const [whole, name, sign, quoted, plain] of text.matchAll(/(?:([^\s:="]+)([:=]))?(?:"([^"]*)"|([^\s"]+))/g)) {
    const value = quoted ?? plain;
    if (sign === '=') found.labels[name] = value;
    else if (name === 'group' || name === 'node') found[name] = value;
    else found.id = quoted ?? whole;
  }
  return found;
}

export class Roll {
  /** @type {Row[]} */
  rows = [];
  isComplete = false;
  /** @type {Error | undefined} */
  error;
  /** The scroll offset. */
  top = 0;

  #isLoading = false;
  #next = '';
  /** @type {Cursor | undefined} */
  #cursor;
  /** Each device's latest change since the last frame. @type {Map<string, Change>} */
  #changes = new Map();

  /** @param {string} text @param {string} state `Connected`, `Gone` or any */
  constructor(text, state) {
    this.query = parse(text);
    this.state = state;
  }

  /** Loads the next page. */
  async more() {
    if (this.#isLoading || this.isComplete) return;
    this.#isLoading = true;
    const { id, ...filters } = this.query;
    // Omit these filters when unset, because older nodes reject unknown fields.
    const newer = { id_contains: id || undefined, disconnected_only: this.state === 'Gone' || undefined };
    const place = { namespace: namespace(), page_size: PAGE, page_token: this.#next, min_index: this.#cursor?.index };
    try {
      const page = await ask('ListDevices', { ...filters, ...newer, ...place, connected_only: this.state === 'Connected' });
      this.#cursor ??= { cluster_id: page.cluster_id, index: page.index, position: LAST_POSITION };
      this.rows.push(...(page.devices ?? []).map((device) => ({ id: device.device_id, device, index: Number(page.index) })));
      this.#next = page.next_page_token ?? '';
      this.isComplete = !this.#next;
      this.error = undefined;
    } catch (error) {
      this.error = /** @type {Error} */ (error);
    }
    this.#isLoading = false;
    redraw();
  }

  /** Watches for changes until `signal` is aborted. @param {AbortSignal} signal */
  async follow(signal) {
    for (; !signal.aborted; await pause(RETRY)) {
      // Hidden tabs stop watching: browsers allow only six connections per host.
      const hidden = new AbortController();
      document.addEventListener('visibilitychange', () => hidden.abort(), { signal: hidden.signal });
      try {
        if (!this.#cursor) await this.more();
        if (this.error) continue;
        const request = { namespace: namespace(), group: this.query.group, after: this.#cursor };
        for await (const changes of stream('WatchDevices', request, AbortSignal.any([signal, hidden.signal]))) {
          for (const change of changes) {
            this.#cursor = change.cursor;
            if (change.device) this.#changes.set(change.device.device_id, change);
          }
          redraw();
        }
      } catch (/** @type {any} */ error) {
        // If the cursor has expired, start over.
        if (error.failure?.code !== 'out_of_range') continue;
        Object.assign(this, { rows: [], isComplete: false });
        this.#cursor = undefined;
        this.#next = '';
      }
    }
  }

  /** Applies pending changes, except while a page is loading, as that page may predate them. */
  settle() {
    if (this.#isLoading || !this.#changes.size) return;
    const end = this.rows.at(-1)?.id ?? '';
    const isNew = (id = '', index = 0) => Number(this.#changes.get(id)?.cursor.index) > index;
    const rows = this.rows.filter((row) => !isNew(row.id, row.index));
    const kept = new Set(rows.map(({ id }) => id));
    for (const [id, { kind, device, cursor }] of this.#changes) {
      const stays = device && kind !== 'DEVICE_EVENT_KIND_DELETED' && !kept.has(id) && this.#matches(device);
      // Skip ids beyond the loaded pages. Store index - 1, so that further changes at the same
      // index still apply.
      if (stays && (this.isComplete || id <= end)) rows.push({ id, device, index: Number(cursor.index) - 1 });
    }
    this.#changes.clear();
    this.rows = rows.sort((one, other) => (one.id < other.id ? -1 : 1));
  }

  /** @param {Device} device */
  #matches({ device_id: name, groups, labels, session }) {
    const { id, group, node, labels: wanted } = this.query;
    return name.toLowerCase().includes(id.toLowerCase()) && (!group || groups?.includes(group)) && (!node || session?.node === node)
      && this.state !== (session ? 'Gone' : 'Connected') && Object.entries(wanted).every(([key, value]) => labels?.[key] === value);
  }
}
