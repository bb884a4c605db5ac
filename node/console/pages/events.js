// Live device events. They are not stored, so the page shows only those that arrive while it is open.
import { ApiError, stream } from '../core/api.js';
import { capitalize, enumName, exactTime, plural, timeOfDay } from '../core/format.js';
import { may } from '../core/identity.js';
import { sleep } from '../core/poll.js';
import { namespace, param, withParams } from '../core/router.js';
import { parseLabels } from '../core/search.js';
import { html, redraw } from '../core/view.js';
import { openDialog } from '../ui/dialog.js';
import { filterField } from '../ui/forms.js';
import { badge, callout, card, empty, facts, groupChooser, pageHeader, tag } from '../ui/layout.js';
import { deviceHref } from '../ui/links.js';
import { payloadBlock, payloadPreview } from '../ui/payload.js';
import { groupSuggestions } from '../ui/suggestions.js';
import { table } from '../ui/table.js';

const MAX_EVENTS = 200;
/** Bounds the events that are remembered while two streams overlap. */
const MAX_OVERLAP = 100_000;
const RETRY_MS = 2_000;
/** Limits rendering during a flood of events. */
const REDRAW_MS = 250;

/** @typedef {DeviceEvent & { number: number }} NumberedEvent */

/** The most recent events that match the URL's filters. */
class Subscription {
  /** Oldest first. @type {NumberedEvent[]} */
  events = [];
  received = 0;
  lost = 0;
  /** Whether an unknown number of events may be missing. */
  hasGap = false;
  /** @type {Error | undefined} */
  error;
  #redrawTimer = 0;
  #wasLive = false;
  /** The confirmed streams that are still open. @type {Set<symbol>} */
  #streams = new Set();
  /** The stream that first delivered each event of the latest handover. @type {Map<string, symbol>} */
  #overlap = new Map();
  /** The stream whose end the node has announced. @type {symbol | undefined} */
  #ending;

  get isLive() {
    return this.#streams.size > 0;
  }

  /**
   * Subscribes, and again after each interruption, until `signal` is aborted. If the node announces
   * the end of a stream, a concurrent call takes over, so that the streams overlap.
   * @param {AbortSignal} signal
   */
  async follow(signal) {
    for (; !signal.aborted; await sleep(RETRY_MS)) {
      const id = Symbol();
      let hasSuccessor = false;
      try {
        const request = {
          namespace: namespace(),
          group: param('group'),
          topic: param('topic'),
          labels: parseLabels(param('labels')),
          announce_end: true,
        };
        for await (const messages of stream('SubscribeEvents', request, signal)) {
          this.#add(id, messages);
          if (!messages.some(({ ending }) => ending)) continue;
          hasSuccessor = true;
          this.follow(signal);
        }
      } catch (error) {
        const isPlanned = hasSuccessor && error instanceof ApiError && error.failure.reason === 'SHUTTING_DOWN';
        if (signal.aborted || isPlanned) return;
        this.hasGap ||= this.#streams.has(id);
        this.error = /** @type {Error} */ (error);
        const isTransient = error instanceof TypeError
          || (error instanceof ApiError && ![400, 401, 403].includes(error.status));
        if (!isTransient) return;
      } finally {
        this.#streams.delete(id);
        redraw();
      }
      if (hasSuccessor) return;
    }
  }

  /** @param {symbol} id the stream @param {DeviceEvent} event */
  #isDuplicate(id, { device_id: device, time, topic }) {
    const key = `${device} ${time} ${topic}`;
    const first = this.#overlap.get(key) ?? id;
    if (this.#ending && this.#streams.has(this.#ending) && this.#overlap.size < MAX_OVERLAP) this.#overlap.set(key, first);
    return first !== id;
  }

  /** @param {symbol} id the stream @param {Responses['SubscribeEvents'][]} messages */
  #add(id, messages) {
    if (!messages.length) return;
    this.hasGap ||= this.#wasLive && !this.isLive;
    this.#wasLive = true;
    this.#streams.add(id);
    for (const { event, lost = '0', gap = false, ending } of messages) {
      this.lost += Number(lost);
      this.hasGap ||= gap;
      if (ending) [this.#ending, this.#overlap] = [id, new Map()];
      if (event && !this.#isDuplicate(id, event)) this.events.push({ ...event, number: ++this.received });
    }
    Object.assign(this, { events: this.events.slice(-MAX_EVENTS), error: undefined });
    if (this.#redrawTimer) return;
    this.#redrawTimer = setTimeout(() => {
      this.#redrawTimer = 0;
      redraw();
    }, REDRAW_MS);
  }
}

/** @type {Page} */
export function eventsPage(signal) {
  const suggestions = groupSuggestions(signal, 'watch');
  const isAllowed = () => may('watch', [param('group')]);
  let subscription = new Subscription();
  let current = new AbortController();
  /** The rows to show while the user has paused. @type {NumberedEvent[] | undefined} */
  let paused;

  function subscribe() {
    current.abort();
    current = new AbortController();
    subscription = new Subscription();
    paused = undefined;
    if (isAllowed()) subscription.follow(AbortSignal.any([signal, current.signal]));
  }
  addEventListener('hashchange', subscribe, { signal });
  subscribe();

  const pause = () => (paused ??= [...subscription.events]);
  return () => {
    // New rows would push the selected text out of view.
    if (String(getSelection()) && getSelection()?.anchorNode?.parentElement?.closest('tbody')) pause();
    const { events, received, lost, hasGap, isLive, error } = subscription;
    const rows = (paused ?? events).toReversed();
    const waiting = empty(
      'events',
      'Waiting for events',
      'Events are not stored. They appear here when devices publish them, connect or disconnect.',
    );
    return html`
      ${pageHeader({
        title: 'Events',
        status: isAllowed() && (paused
          ? badge('neutral', 'Paused')
          : isLive ? badge('good', 'Live') : badge('warn', 'Not connected')),
        summary: `${plural(received, 'event')} received${received > MAX_EVENTS
          ? `, of which the last ${MAX_EVENTS} are shown`
          : ''}`,
        actions: html`
          <button onClick=${() => (paused ? (paused = undefined) : pause())}>${paused ? 'Resume' : 'Pause'}</button>`,
      })}
      <div class="toolbar">
        ${filterField('topic', { label: 'Topic', placeholder: 'Topic, such as door or door*', isSearch: true })}
        ${filterField('group', { label: 'Group', suggestions: suggestions.groups() })}
        ${filterField('labels', { label: 'Labels', placeholder: 'Labels, such as site=hz1' })}
      </div>
      ${error && callout('bad', capitalize(error.message))}
      ${hasGap && callout('warn', 'Events may be missing', 'A connection or a node has failed since this page subscribed.')}
      ${lost > 0 && callout(
        'warn',
        `${plural(lost, 'event')} lost`,
        'They arrived faster than this page could read them. Narrow the filters.',
      )}
      ${card(
        {},
        !isAllowed()
          ? groupChooser('watch', (group) => withParams({ group }))
          : rows.length ? eventTable(rows) : waiting,
      )}`;
  };
}

/** @param {NumberedEvent[]} events */
const eventTable = (events) =>
  table(events, (event) => event.number, [
    { title: 'Time', class: 'soft', cell: ({ time }) => timeOfDay(time) },
    { title: 'Device', class: 'id', cell: ({ device_id: id }) => html`<a href=${deviceHref(id)}>${id}</a>` },
    { title: 'Topic', cell: ({ topic }) => tag(topic, withParams({ topic })) },
    {
      title: 'Payload',
      class: 'grow',
      cell: (event) => html`
        <button class="plain" onClick=${() => showEvent(event)}>
          <code>${payloadPreview(event.payload) || enumName(event.disconnect_reason, 'DISCONNECT_REASON_')
            || '–'}</code>
        </button>`,
    },
    { title: 'Node', class: 'wide soft', cell: (event) => event.node },
  ]);

/** @param {DeviceEvent} event */
const showEvent = (event) =>
  openDialog({
    title: event.topic,
    body: () => html`
      ${facts({
        Device: event.device_id,
        Groups: event.groups?.map((group) => tag(group)),
        Time: exactTime(event.time),
        Node: event.node,
      })}
      ${payloadBlock('Payload', event)}`,
  });
