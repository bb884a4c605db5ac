// One group: its calls, devices and route, and its policy.
import { count, plural } from '../../core/format.js';
import { can, may } from '../../core/identity.js';
import { poll } from '../../core/poll.js';
import { link, namespace } from '../../core/router.js';
import { html } from '../../core/view.js';
import { readGroup } from '../../policy/group-name.js';
import { healthDistribution } from '../../ui/health.js';
import { card, empty, facts, loaded, missingNodes, moreLink, pageHeader, tabs, tag } from '../../ui/layout.js';
import { groupDevicesHref, groupHref, policyHref } from '../../ui/links.js';
import { problemCard, problemsHere } from '../../ui/problems.js';
import { routeCard } from '../../ui/route.js';
import { breakdown, callCharts, failureTable } from '../../ui/statistics.js';
import { policyTab } from './policy.js';

const SHOWN_FAILURES = 8;

/** @type {Page} */
export function groupPage(signal, written, tab) {
  const name = readGroup(written);
  // The namespace's policy is shown like that of a group, but it has no activity.
  const isPolicy = tab === 'policy' || !name;
  const content = isPolicy ? policyTab(signal, name) : activityTab(signal, name);
  return () => html`
    ${pageHeader({
      title: name || 'Namespace policy',
      parent: 'groups',
      summary: !name && `Each group of ${namespace() || 'default'} inherits what its own policy does not set.`,
      actions: name && html`
        ${may('watch', [name]) && html`<a class="button" href=${link(['events'], { group: name })}>Events</a>`}
        <a class="button" href=${link(['commands'], { group: name })}>Commands</a>
        <a class="button" href=${groupDevicesHref(name)}>Devices</a>
        ${callHref(name) && html`<a class="button primary" href=${callHref(name)}>Call</a>`}`,
    })}
    ${name && tabs([['Activity', groupHref(name), !isPolicy], ['Policy', policyHref(name), isPolicy]])}
    ${problemCard(
      problemsHere(({ group = '', rule, kind }) =>
        group === name && (!isPolicy || rule || kind === 'PROBLEM_KIND_WEBHOOK_FAILING')),
    )}
    ${content()}`;
}

const callHref = (group = '', action = '') =>
  can('Invoke') && may('invoke', [group], action) && link(['call'], { group, action });

/** @param {AbortSignal} signal @param {string} name */
function activityTab(signal, name) {
  const key = { namespace: namespace(), group: name };
  const statistics = poll(signal, 'GetCallStatistics', () => ({ ...key, window: '900s', limit: 5 }));
  const activity = poll(signal, 'GetActivity');
  const devices = poll(signal, 'ListDevices', () => ({ ...key, with_counts: true, page_size: 1 }));
  const groups = poll(signal, 'ListGroups', () => may('read') && { namespace: namespace(), page_size: 1_000 });
  const route = routeCard(signal, { group: name });
  const callsHref = (/** @type {Params} */ filters) => link(['calls'], { group: name, window: '15m', ...filters });

  return () => {
    const group = groups.value?.groups?.find((one) => one.name === name);
    const actions = group?.actions ?? devices.value?.devices?.[0].session?.actions;
    const top = (title = '', /** @type {Breakdown} */ kind) =>
      statistics.value && card(
        { title, note: 'last 15 min', action: moreLink(callsHref({})) }, breakdown(statistics.value, kind, callsHref),
      );
    const health = (/** @type {DeviceList} */ list) => html`
      ${list.health_counts && healthDistribution(list, (state) => groupDevicesHref(name, { health: state }))}
      ${!list.devices && empty('devices', 'No device is in this group')}
      ${list.devices && facts({
        Connected: group && html`
          <a href=${groupDevicesHref(name, { state: 'Connected' })}>
            ${count(group.connected)} of ${plural(group.devices, 'device')}
          </a>`,
        Capacity: group && plural(group.capacity, 'concurrent call'),
        Actions: actions?.map((action) => tag(action, callHref(name, action))),
      })}`;
    return html`
      ${missingNodes(statistics.value)}
      ${loaded(statistics, (value) => callCharts(value, callsHref, activity.value))}
      <div class="grid three">
        ${top('Top actions', 'actions')}
        ${top('Top callers', 'callers')}
        ${top('Failures by reason', 'reasons')}
      </div>
      <div class="grid two">
        ${card({ title: 'Devices', action: moreLink(groupDevicesHref(name)) }, loaded(devices, health))}
        ${route(actions)}
      </div>
      ${statistics.value && card({ title: 'Recent failures', action: moreLink(callsHref({ failed: '1' })) },
        failureTable(statistics.value.recent_failures?.slice(0, SHOWN_FAILURES), callsHref, 'group'))}`;
  };
}
