// The building blocks of a page.
import { cluster } from '../core/cluster.js';
import { capitalize, exactTime, relative, span } from '../core/format.js';
import { groupsWith } from '../core/identity.js';
import { link, namespace } from '../core/router.js';
import { html } from '../core/view.js';
import { icon } from './icons.js';

/** @param {{ title: View, parent?: string, status?: View, summary?: View, actions?: View }} parts */
export const pageHeader = ({ title, parent, status, summary, actions }) => html`
  <header class="page-header">
    <div>
      ${parent && html`<a class="parent" href=${link([parent])}>${capitalize(parent)}${icon('next')}</a>`}
      <div class="title"><h1>${title}</h1>${status}</div>
      ${summary && html`<p>${summary}</p>`}
    </div>
    <div class="actions">${actions}</div>
  </header>`;

/** @param {{ title?: View, note?: View, action?: View }} heading @param {View[]} content */
export const card = ({ title, note, action }, ...content) => html`
  <section class="card">
    ${title && html`<header><h2>${title}</h2><span class="soft">${note}</span>${action}</header>`}
    ${content}
  </section>`;

/** A link in a card's heading to the complete list. */
export const moreLink = (href = '', text = 'View all') => html`<a class="more" href=${href}>${text}${icon('next')}</a>`;

/** @param {[title: string, href: string, isCurrent: boolean][]} entries */
export const tabs = (entries) => html`
  <nav class="tabs" aria-label="Sections">
    ${entries.map(([title, href, isCurrent]) =>
      html`<a href=${href} aria-current=${isCurrent ? 'page' : undefined}>${title}</a>`)}
  </nav>`;

/** A definition list that omits empty values. @param {Record<string, View>} pairs */
export const facts = (pairs) => html`
  <dl class="facts">
    ${Object.entries(pairs)
      .filter(([, value]) => (Array.isArray(value) ? value.length : value))
      .map(([name, value]) => html`<div key=${name}><dt>${name}</dt><dd>${value}</dd></div>`)}
  </dl>`;

/**
 * A number that links to the list behind it, if one matches it.
 * @param {{ label: string, value: string, note?: View, href?: string, tone?: Tone }} parts
 */
export const figure = ({ label, value, note, href, tone }) => html`
  <a class="figure" href=${href}>
    <span>${label}${href && icon('next')}</span><strong class=${tone}>${value}</strong> <small>${note}</small>
  </a>`;

/** @param {Tone} tone @param {View} text */
export const badge = (tone, text) => html`<span class="badge ${tone}">${text}</span>`;

/** @param {View} text @param {string | false} [href] */
export const tag = (text, href) =>
  (href ? html`<a class="tag" href=${href}>${text}</a>` : html`<span class="tag">${text}</span>`);

/** A message from a node, with the parts that it quotes in backticks set as code. */
export const prose = (text = '') => text.split(/`([^`]+)`/).map((part, at) => (at % 2 ? html`<code>${part}</code>` : part));

/** A relative time, with the exact time on hover. @param {string} [time] */
export const moment = (time) => time && html`<time datetime=${time} title=${exactTime(time)}>${relative(time)}</time>`;

/** @param {Tone} tone @param {View} title @param {View} [text] */
export const callout = (tone, title, text) => html`
  <div class="callout ${tone}" role=${tone === 'bad' ? 'alert' : 'status'}>
    ${icon(tone)}<div><b>${title}</b>${text && html`<p>${text}</p>`}</div>
  </div>`;

/** @param {import('./icons.js').IconName} symbol @param {string} title @param {View[]} lines */
export const empty = (symbol, title, ...lines) => html`
  <div class="empty">${icon(symbol)}<h2>${title}</h2>${lines.map((line) => html`<div>${line}</div>`)}</div>`;

/**
 * Explains why a request failed, and how old any retained data is.
 * @param {Omit<Polled<unknown>, 'refresh' | 'isOutdated'>} polled
 */
export function loadError(polled) {
  const { error, value, receivedAt } = polled;
  // The shell reports an unreachable node once for the whole page.
  if (!error || (value && polled !== cluster && error.status === cluster.error?.status)) return null;
  if (error.status === 403) return empty('lock', 'You do not have permission to see this', capitalize(error.message));
  const age = value ? `The data shown is ${span((Date.now() - receivedAt) / 1_000)} old.` : '';
  return callout('bad', capitalize(error.message), age);
}

/**
 * Renders a polled value, a placeholder while it loads, or its error.
 * @template Value
 * @param {Polled<Value>} polled
 * @param {(value: Value) => View} view
 */
export const loaded = (polled, view) => html`
  <div class="loaded" aria-busy=${polled.isOutdated}>
    ${loadError(polled)}
    ${polled.value
      ? view(polled.value)
      : !polled.error && html`<div class="skeleton" role="status" aria-label="Loading" />`}
  </div>`;

/** Warns that the data of some nodes is missing. @param {Partly} [response] */
export const missingNodes = ({ unanswered } = {}) =>
  unanswered?.length
    ? callout(
      'warn',
      `Incomplete: no data from ${unanswered.map(({ node }) => node).join(', ')}`,
      capitalize(unanswered[0].problem),
    )
    : null;

/**
 * Replaces a view of all groups for users who have `verb` for only some.
 * @param {string} verb
 * @param {(group: string) => string} hrefOf
 */
export function groupChooser(verb, hrefOf) {
  const groups = groupsWith(verb);
  const where = `the namespace ${namespace() || 'default'}`;
  if (!groups.length) {
    return empty('lock', 'You do not have permission to see this', `It needs the ${verb} permission in ${where}.`);
  }
  const tags = groups.map((name) => tag(name, !name.endsWith('*') && hrefOf(name)));
  return empty('lock', 'Choose a group', `In ${where}, you have the ${verb} permission only for these groups.`, tags);
}
