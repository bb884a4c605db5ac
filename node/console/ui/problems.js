// The problems of `ListProblems`. Each links to the page that shows its cause.
import { cliCommand, cluster, examination, problems } from '../core/cluster.js';
import { capitalize, count, plural, reasonName } from '../core/format.js';
import { mayEverywhere } from '../core/identity.js';
import { link, namespace } from '../core/router.js';
import { html } from '../core/view.js';
import { icon } from './icons.js';
import { badge, card, prose, tag } from './layout.js';
import { deviceHref, groupDevicesHref, groupHref, policyHref } from './links.js';

/** @param {Problem} problem @param {Params} [filters] */
const callsHref = ({ namespace, group, reason }, filters) =>
  link(['calls'], {
    namespace,
    group,
    reason: reasonName(reason),
    all: !namespace && mayEverywhere('read') ? '1' : '',
    ...filters,
  });

/** Links to the only affected device, or else to a filtered list. @param {Params} [filters] */
const devicesIn = (filters) => (/** @type {Problem} */ { namespace, group, count, devices }) =>
  Number(count) === 1 && devices
    ? deviceHref(devices[0].name, namespace)
    : groupDevicesHref(group, { namespace, ...filters });

/** @param {Problem} problem */
const nodesHref = ({ nodes }) => link(nodes?.length === 1 ? ['nodes', nodes[0].name] : ['nodes']);

/**
 * The kinds that are reported without an examination of the nodes.
 * @type {Record<string, { label: string, href: (problem: Problem) => string }>}
 */
const KINDS = {
  NODE_DOWN: { label: 'Node down', href: nodesHref },
  DEVICES_EJECTED: { label: 'Ejected', href: devicesIn({ health: 'ejected' }) },
  DEVICES_FAILING: { label: 'Failing', href: devicesIn({ health: 'failing' }) },
  DEVICES_MISSING: { label: 'Missing', href: devicesIn({ state: 'Missing' }) },
  DEVICES_SILENT: { label: 'Silent', href: devicesIn({ health: 'silent' }) },
  DEVICES_LOCKED_OUT: { label: 'Locked out', href: devicesIn({ health: 'detached,offline', sort: '-seen' }) },
  DEVICES_CONTESTED: { label: 'Duplicate ID', href: devicesIn() },
  BREAKER_OPEN: {
    label: 'Breaker open',
    href: ({ group, namespace }) => groupHref(group, namespace),
  },
  WEBHOOK_FAILING: { label: 'Webhook', href: ({ group, namespace }) => policyHref(group, { namespace }) },
  CALLS_FAILING: { label: 'Failing calls', href: callsHref },
  CREDENTIALS_REFUSED: { label: 'Credentials', href: () => link(['access']) },
  HANDSHAKES_FAILING: { label: 'TLS', href: () => link(['nodes']) },
  DEVICES_LOST: { label: 'Lost', href: devicesIn({ health: 'detached,offline', sort: '-seen' }) },
};

/** The label of each kind that an examination finds. @type {Record<string, string>} */
const FINDINGS = {
  NO_QUORUM: 'No quorum',
  QUORUM_AT_RISK: 'Quorum',
  VOTER_COUNT: 'Voters',
  ZONES: 'Zones',
  NODES_DIFFER: 'Nodes differ',
  NODE_NOT_EXAMINED: 'Not examined',
  NODE_NOT_READY: 'Not ready',
  NODE_RESOURCES: 'Resources',
  NODE_NETWORK: 'Network',
  NODE_CONFIGURATION: 'Settings',
  ISSUER_UNAVAILABLE: 'Issuer',
  SESSIONS_REPAIRED: 'Sessions',
};

/** A kind that the responding node has no name for is a number. @param {Problem} problem */
const kindName = ({ kind = '' }) => String(kind).replace('PROBLEM_KIND_', '');

/** Newer nodes may report kinds that this console lacks. @param {Problem} problem */
const kindOf = (problem) =>
  KINDS[kindName(problem)] ?? {
    label: FINDINGS[kindName(problem)] ?? 'Problem',
    href: problem.group ? ({ group, namespace }) => groupHref(group, namespace) : nodesHref,
  };

export const downNodes = () => (problems.value?.problems ?? []).filter((problem) => kindName(problem) === 'NODE_DOWN');

/**
 * The problems that only the examination reports. It is up to a minute old, so this omits what the
 * more recent polls repeat or contradict.
 */
export function nodeFindings() {
  const current = (problems.value?.problems ?? []).flatMap(partsOf).map(kindName);
  const down = downNodes().flatMap(({ nodes = [] }) => nodes.map(({ name }) => name));
  const { has_quorum: hasQuorum, failure_tolerance: spare, voters } = cluster.value ?? {};
  const isShown = (/** @type {Problem} */ problem) => {
    switch (kindName(problem)) {
      case 'NO_QUORUM':
        return !hasQuorum;
      case 'QUORUM_AT_RISK':
        return hasQuorum && !spare && !down.length;
      case 'NODE_NOT_EXAMINED':
        return !problem.nodes?.every(({ name }) => down.includes(name));
      case 'VOTER_COUNT':
        // The overview's heading states this, and a single node is often intended.
        return voters !== 1;
      default:
        return !(kindName(problem) in KINDS) && !current.includes(kindName(problem));
    }
  };
  return (examination.value?.problems ?? []).filter(isShown)
    .map((problem) => ({ ...problem, symptoms: problem.symptoms?.filter(isShown) }));
}

/** The number of problems in all namespaces, with the findings about the nodes. */
export const problemCount = () =>
  (problems.value?.problems?.length ?? 0) + (problems.value?.omitted ?? 0) + nodeFindings().length;

/** @param {Problem} problem */
export const isBad = ({ severity }) => severity === 'PROBLEM_SEVERITY_BAD';

/** The problem's kind, with the severity that `rollcall doctor` prints. @param {Problem} problem */
export function problemBadge(problem) {
  const [tone, severity] = /** @type {[Tone, string]} */ (isBad(problem) ? ['bad', 'Bad'] : ['warn', 'Warning']);
  return badge(tone, html`<i role="img" aria-label=${severity} title=${severity}>${icon(tone)}</i>${kindOf(problem).label}`);
}

/** The problem and its symptoms. @param {Problem} problem */
export const partsOf = (problem) => [problem, ...(problem.symptoms ?? [])];

/** Makes the commands in a node's advice work as pasted. */
const withCommands = (advice = '') => advice.replace(/`(rollcall [^`]+)`/g, (_, command) => `\`${cliCommand(command)}\``);

/** @param {Problem} problem */
const symptomList = ({ symptoms = [] }) => symptoms.length > 0 && html`
  <details>
    <summary>${plural(symptoms.length, 'symptom')}</summary>
    ${symptoms.map((symptom) => html`<p><a href=${kindOf(symptom).href(symptom)}>${prose(symptom.summary)}</a></p>`)}
  </details>`;

/** @param {Problem} problem */
export const areRefusals = ({ kind }) => kind === 'PROBLEM_KIND_CREDENTIALS_REFUSED';

/** The rule, callers and devices that are involved. @param {Problem} problem */
function involved(problem) {
  // The summary names these clients, which have made no calls to link to.
  if (problem.kind === 'PROBLEM_KIND_HANDSHAKES_FAILING') return [];
  const { namespace: where, group, rule, callers = [], devices = [] } = problem;
  const withCount = (/** @type {NamedCount} */ { name, count: part }) =>
    html`${name}${Number(part) > 1 && html`<i>${count(part)}</i>`}`;
  // Refused requests are not necessarily calls, so the call statistics may lack them.
  const callerHref = (caller = '') => (areRefusals(problem) ? link(['access']) : callsHref(problem, { caller }));
  return [
    where && where !== (namespace() || 'default') && tag(`namespace ${where}`, link([''], { namespace: where })),
    rule && tag(`rule ${rule}`, policyHref(group, { namespace: where, rule })),
    callers.slice(0, 2).map((caller) =>
      caller.name && tag(withCount(caller), callerHref(caller.name))),
    devices.slice(0, callers.length ? 1 : 3).map((device) =>
      device.name && tag(withCount(device), deviceHref(device.name, where))),
  ];
}

/** @param {Problem[]} list */
export const problemList = (list) => html`
  <ul class="problems">
    ${list.map((problem) => {
      const { href } = kindOf(problem);
      const { kind, namespace, group, reason, rule, summary, detail, advice } = problem;
      // The summary of a finding names its node. Those of other problems have counts that change.
      const subject = kindName(problem) in KINDS ? [problem.action, problem.from_devices] : summary;
      return html`
        <li data-kind=${kind} key=${JSON.stringify([kind, namespace, group, reason, rule, detail, subject])}>
          ${problemBadge(problem)}
          <div>
            <a class="row" href=${href(problem)}>${prose(capitalize(summary))}</a>
            ${detail && !summary.includes(detail) && html`<p><code>${detail}</code></p>`}
            <p>${prose(withCommands(capitalize(advice)))}</p>
            ${symptomList(problem)}
          </div>
          <div class="tags">${involved(problem)}</div>
          <a class="open" href=${href(problem)} tabindex="-1" aria-hidden="true">${icon('next')}</a>
        </li>`;
    })}
  </ul>`;

/**
 * The current namespace's problems that satisfy `isRelevant`, or have a symptom that does.
 * @param {(problem: Problem) => unknown} isRelevant
 */
export const problemsHere = (isRelevant) =>
  (problems.value?.problems ?? []).filter((problem) =>
    partsOf(problem).some((part) => part.namespace === (namespace() || 'default') && isRelevant(part)));

/** @param {Problem[]} list */
export const problemCard = (list) => list.length > 0 && card({ title: 'Current problems' }, problemList(list));
