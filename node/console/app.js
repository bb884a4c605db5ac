// The console of an identified user: opens the page that the URL names.
import { followClock, isSignedOut } from './core/cluster.js';
import { capitalize } from './core/format.js';
import { can, hasNamespace, ownNamespaces } from './core/identity.js';
import { handleKey } from './core/keyboard.js';
import { namespace, path, setParams } from './core/router.js';
import { mount, redraw } from './core/view.js';
import { accessPage } from './pages/access.js';
import { callPage } from './pages/calls/call.js';
import { samplesPage } from './pages/calls/samples.js';
import { statisticsPage } from './pages/calls/statistics.js';
import { commandPage } from './pages/commands/command.js';
import { commandsPage } from './pages/commands/list.js';
import { rolloutPage } from './pages/commands/rollout.js';
import { devicePage } from './pages/devices/device.js';
import { labelsPage } from './pages/devices/labels.js';
import { devicesPage } from './pages/devices/list.js';
import { enrolmentPage } from './pages/enrolment.js';
import { eventsPage } from './pages/events.js';
import { groupPage } from './pages/groups/group.js';
import { groupsPage } from './pages/groups/list.js';
import { nodePage, nodesPage } from './pages/nodes.js';
import { overviewPage } from './pages/overview.js';
import { signInPage } from './pages/sign-in.js';
import { closeDialog } from './ui/dialog.js';
import { focusRowWhenShown } from './ui/table.js';
import { shell } from './ui/shell.js';

/**
 * The page for each first path segment, and the page for one of its items.
 * @type {Record<string, [Page, Page?]>}
 */
const ROUTES = {
  overview: [overviewPage],
  devices: [devicesPage, devicePage],
  labels: [labelsPage],
  groups: [groupsPage, groupPage],
  calls: [statisticsPage],
  samples: [samplesPage],
  call: [callPage],
  commands: [commandsPage, commandPage],
  rollouts: [commandsPage, rolloutPage],
  events: [eventsPage],
  nodes: [nodesPage, nodePage],
  enrolment: [enrolmentPage],
  access: [accessPage],
};

/** @type {{ key: string, section: string, controller: AbortController, view: () => View } | undefined} */
let current;

/** Opens the page for the URL, unless it is already open. @param {HashChangeEvent} [event] */
function navigate(event) {
  const key = JSON.stringify([namespace(), path()]);
  if (key !== current?.key) {
    current?.controller.abort();
    closeDialog();
    const [first, ...rest] = path();
    const section = Object.hasOwn(ROUTES, first) ? first : can('GetCluster') ? 'overview' : 'access';
    const [listPage, itemPage] = ROUTES[section];
    const controller = new AbortController();
    current = { key, section, controller, view: ((rest[0] && itemPage) || listPage)(controller.signal, ...rest) };
    document.title = `${rest[0] || capitalize(section)} – Rollcall`;
    scrollTo(0, 0);
    focusRowWhenShown(event ? new URL(event.oldURL).hash : '');
  }
  redraw();
}

// A tenant starts in a namespace that they can use.
if (!namespace() && !hasNamespace('default') && ownNamespaces().length) setParams({ namespace: ownNamespaces()[0] });
addEventListener('hashchange', navigate);
addEventListener('keydown', handleKey);
navigate();
/** @type {(() => View) | undefined} */
let signIn;
mount(() => {
  followClock();
  if (!isSignedOut()) return current && shell(current.section, current.key, current.view());
  current?.controller.abort();
  signIn ??= signInPage();
  return signIn();
});
// Keeps relative times current. Hidden tabs do not render.
setInterval(redraw, 1_000);
