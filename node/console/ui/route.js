// The result of `ExplainRoute`: each check that a call would pass or fail.
import { nodes } from '../core/cluster.js';
import { capitalize, reasonName } from '../core/format.js';
import { can, may, mayEverywhere, me } from '../core/identity.js';
import { poll } from '../core/poll.js';
import { namespace, param } from '../core/router.js';
import { html } from '../core/view.js';
import { filterField } from './forms.js';
import { icon } from './icons.js';
import { callout, card, empty, loaded, prose } from './layout.js';

const MARKS = /** @type {const} */ ({
  passes: { tone: 'good', label: 'passes', symbol: 'check' },
  fails: { tone: 'bad', label: 'fails', symbol: 'close' },
  notApplicable: { tone: 'neutral', label: 'applies only to you', symbol: 'info' },
});

/** @param {Route} route */
export function routeSteps({ reachable, failure, from, caller, action, steps = [] }) {
  // A user who may only read must not mistake their own permissions for a fault of the device.
  const isReader = !can('Invoke') && caller === me.name;
  const isOnlyForbidden = isReader && steps.every(({ name, ok }) => ok || name === 'access');
  const failed = failure && !isReader ? `would fail with ${reasonName(failure.reason)}` : 'would not reach a device';
  const mark = (name = '', ok = false) =>
    (ok ? MARKS.passes : isReader && name === 'access' ? MARKS.notApplicable : MARKS.fails);
  const call = [action && `Action ${action}`, caller && `called by ${caller}`, `through ${from}`].filter(Boolean).join(', ');
  return html`
    <div class="route">
      ${isOnlyForbidden && !reachable
        ? callout('info', 'The route is open, but you may not make calls', capitalize(call))
        : callout(
          reachable ? 'good' : 'bad', `A call ${reachable ? 'would reach a device' : failed}`, capitalize(call),
        )}
      <ol>
        ${steps.map(({ name, ok, detail }) => html`
          <li class=${mark(name, ok).tone}>
            <span role="img" aria-label=${mark(name, ok).label}>${icon(mark(name, ok).symbol)}</span>
            <b>${capitalize(name)}</b><p>${prose(detail)}</p>
          </li>`)}
      </ol>
    </div>`;
}

/**
 * A card that explains calls to a device or a group. The action, the caller and the starting node
 * are URL parameters.
 * @param {AbortSignal} signal
 * @param {{ device_id: string } | { group: string }} target
 * @returns {(actions?: string[]) => View} renders the card, given the actions to suggest
 */
export function routeCard(signal, target) {
  if (!may('read')) return () => null;
  // Only a device has a default action, so a group's route is explained for its first action.
  let defaultAction = '';
  const action = () => param('action') || defaultAction;
  const isComplete = () => 'device_id' in target || Boolean(action());
  const route = poll(signal, 'ExplainRoute', () =>
    isComplete() && {
      namespace: namespace(),
      ...target,
      action: action(),
      from: param('from'),
      caller: param('as') || undefined,
    });

  return (actions = []) => {
    if ('group' in target && !defaultAction && actions.length) {
      defaultAction = actions[0];
      route.refresh();
    }
    return card({ title: 'Route', note: 'checked without sending a call' },
      html`
        <div class="toolbar">
          ${filterField('action', { label: 'Action', placeholder: defaultAction || 'Action', suggestions: actions })}
          ${mayEverywhere('administer') && filterField('as', { label: 'Caller', placeholder: 'As caller' })}
          ${filterField('from', {
            label: 'Node',
            placeholder: 'From node',
            suggestions: nodes.value?.nodes?.map(({ name }) => name) ?? [],
          })}
        </div>`,
      isComplete()
        ? loaded(route, routeSteps)
        : empty('info', 'Enter an action to check its route'));
  };
}
