// The call page: the form, the result and its timings.
import { ask, send } from './api.js';
import { read, show } from './answer.js';
import { h, redraw } from './dom.js';
import { can } from './me.js';
import { link, namespace } from './routes.js';
import { LANGUAGES, path } from './snippets.js';
import { choice, copyable, facts, steps } from './ui.js';
import { millis } from './words.js';

/** The form's values, kept across navigation. @type {Call} */
const form = { group: '', action: '', device: '', timeout: '', payload: '{}', type: 'JSON', namespace: '' };
let language = 'curl';
/** @type {AbortController | undefined} */
let running;
/** The last call's result. @type {{ ms: number, answer?: Answer, failure?: Failure, route?: Route } | undefined} */
let result;

/** Retry advice for each outcome. @type {Record<string, string>} */
const OUTCOMES = {
  NOT_EXECUTED: 'The device did not run the call. It is safe to retry.',
  EXECUTED: 'The device ran the call. A retry would run it again.',
  UNKNOWN: 'The device may have run the call. Retry only if it is idempotent.',
};
/** Labels of a call's phases, in order. */
const PARTS = { queue: 'queued', forward: 'between nodes', write: 'writing', device: 'on the device', node: 'in the node', browser: 'browser round trip' };

async function submit() {
  const call = { ...form };
  const began = performance.now();
  if (result?.answer) URL.revokeObjectURL(result.answer.url);
  running = new AbortController();
  try {
    const response = await send(path(call), call.payload, call.type === 'JSON' ? 'application/json' : 'text/plain', running.signal);
    result = { ms: performance.now() - began, answer: await read(response) };
  } catch (/** @type {any} */ error) {
    result = { ms: performance.now() - began, failure: error.failure ?? { message: 'You cancelled the call.' } };
  }
  running = undefined;
  redraw();
  // Explain how the call was routed.
  const { namespace, group, action, device } = call;
  if (can('ExplainRoute')) result.route = await ask('ExplainRoute', device ? { namespace, device_id: device } : { namespace, group, action }).catch(() => undefined);
  redraw();
}

/** @param {keyof Call} name @param {string} title @param {Props} [more] */
const field = (name, title, more) =>
  h('label', title, h(name === 'payload' ? 'textarea' : 'input', {
    name, value: form[name], spellcheck: 'false', autocomplete: 'off', oninput: ({ target }) => (form[name] = target.value), ...more,
  }));

/** @type {Page} */
export function callPage({ params }) {
  Object.assign(form, params.size && { device: '' }, Object.fromEntries(params), { namespace: namespace() });
  return () => {
    let wrong = '';
    try {
      if (form.type === 'JSON') JSON.parse(form.payload);
    } catch (error) {
      wrong = /** @type {Error} */ (error).message;
    }
    return [
      h('h1', 'Call a device'),
      h('div.split',
        h('form', { onsubmit: submit },
          h('div.fields',
            field('group', 'Group', { required: true }), field('action', 'Action', { required: true }),
            field('device', 'Device', { placeholder: 'any in the group' }), field('timeout', 'Timeout in seconds', { type: 'number', min: 0, step: 'any', placeholder: 'group default' })),
          field('payload', 'Payload', { rows: 7 }),
          h('div.bar', choice(['JSON', 'Text'], form.type, (name) => (form.type = name)), h('span.bad', wrong),
            h('p.acts', running && h('button', { type: 'button', onclick: () => running?.abort() }, 'Cancel'), h('button.main', { disabled: Boolean(wrong || running) }, 'Call')))),
        h('div', { class: running && 'old' },
          result && outcome(result), steps(result?.route),
          !wrong && form.action && h('section',
            h('div.bar', h('h2', 'As code'), choice(Object.keys(LANGUAGES), language, (name) => (language = name))), copyable(LANGUAGES[language](form))))),
    ];
  };
}

/** @param {NonNullable<typeof result>} result */
function outcome({ ms, answer, failure = {} }) {
  if (!answer) {
    const { reason = 'No reply', message, outcome = 'UNKNOWN', device_id: device, node, stage } = failure;
    return h('section', { role: 'status' }, h('h2.bad', reason), h('p', message), h('p', OUTCOMES[outcome]), facts({ outcome, device, node, stage, took: millis(ms) }));
  }
  const said = (name = '') => decodeURIComponent(answer.headers.get(`rollcall-${name}`) ?? '');
  const device = said('device-id');
  return h('section', { role: 'status' },
    h('h2', h('a', { href: link(['devices', device]) }, device), ' replied'),
    show(answer), times(answer.headers.get('server-timing') ?? '', ms),
    facts({ outcome: 'EXECUTED', node: said('node'), request: said('request-id') }));
}

/** Renders the timings as a bar. @param {string} timing the Server-Timing header @param {number} ms the total time measured by the browser */
function times(timing, ms) {
  const { total = 0, ...parts } = /** @type {Record<string, number>} */ (Object.fromEntries([...timing.matchAll(/(\w+);dur=([\d.]+)/g)].map(([, name, time]) => [name, Number(time)])));
  parts.node = Math.max(total - Object.values(parts).reduce((sum, part) => sum + part, 0), 0);
  parts.browser = Math.max(ms - total, 0);
  const all = Object.entries(PARTS).filter(([name]) => name in parts);
  return h('div',
    h('div.times', all.map(([name]) => h('i', { class: `in-${name}`, style: { flexGrow: String(parts[name]) } }))),
    h('ul', all.map(([name, what]) => h('li', h('i', { class: `in-${name}` }), what, h('b', millis(parts[name]))))));
}
