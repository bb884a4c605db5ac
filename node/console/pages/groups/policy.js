// A group's policy: the rules in force, and an editor for the file format of
// `rollcall groups policy apply`. A change is always previewed by the node before it is applied.
import { isInDoubt, rpc, verified } from '../../core/api.js';
import { plural } from '../../core/format.js';
import { can, may } from '../../core/identity.js';
import { poll } from '../../core/poll.js';
import { namespace, param } from '../../core/router.js';
import { html, redraw } from '../../core/view.js';
import { diffLines } from '../../policy/diff.js';
import { readPolicies } from '../../policy/read.js';
import { RULE, RULE_KINDS, UPDATE_MASK } from '../../policy/schema.js';
import { writeDuration } from '../../policy/units.js';
import { inline, writePolicy } from '../../policy/write.js';
import { badge, callout, card, empty, facts, loaded, moreLink } from '../../ui/layout.js';
import { policyHref } from '../../ui/links.js';
import { table } from '../../ui/table.js';
import { showToast } from '../../ui/toast.js';

/** The etag that matches only while no policy is stored. An empty etag would match any policy. */
const NO_POLICY = '0000000000000000';

/** Rules that the user can append and then adapt. */
const EXAMPLES = {
  limit: 'limit = { per_second = 100, each_caller = true }',
  deny: 'when = { callers = ["token:NAME"] }\ndeny = {}',
  breaker: 'breaker = { failure_percent = 50, window = "10s", pause = "5s" }',
  steer: 'when = { percent = 5 }\nsteer = { labels = { version = "2" } }',
  fallback: 'fallback = { reasons = ["NO_DEVICE"], answer = { text = "no device is available" } }',
  sample: 'sample = { payloads = true }',
};

/**
 * The edits that were not applied, by namespace and group. They survive visits to other pages.
 * `mayBeSaved` is set from an Apply whose outcome is unknown until the next successful preview.
 * @type {Map<string, { text: string, etag?: string, mayBeSaved?: boolean }>}
 */
const drafts = new Map();

/** @param {AbortSignal} signal @param {string} group empty for the namespace's policy */
export function policyTab(signal, group) {
  const key = { namespace: namespace(), group };
  const draftKey = JSON.stringify(key);
  const stored = poll(signal, 'GetGroupPolicy', () => key);
  const isEditable = can('ApplyGroupPolicies') && may('administer', [group]);
  /** @type {{ policies: Policy[], changes: PolicyChange[] } | undefined} */
  let preview;
  let error = '';
  let isBusy = false;

  const ownDraft = () => drafts.get(draftKey);
  const text = () => ownDraft()?.text ?? writePolicy({ ...stored.value?.policy, ...key });

  function edit(/** @type {string | undefined} */ edited) {
    if (edited === undefined) drafts.delete(draftKey);
    else drafts.set(draftKey, { etag: stored.value?.policy?.etag, ...ownDraft(), text: edited });
    preview = undefined;
    error = '';
  }

  function setMayBeSaved(mayBeSaved = false) {
    const draft = ownDraft();
    if (draft) draft.mayBeSaved = mayBeSaved;
  }

  /** @param {() => Promise<void>} work */
  async function attempt(work) {
    isBusy = true;
    error = await work().then(() => '', (failure) => failure.message);
    if (error) preview = undefined;
    isBusy = false;
    redraw();
  }

  const request = (/** @type {Policy[]} */ policies, isDryRun = false) =>
    rpc('ApplyGroupPolicies', { policies, dry_run: isDryRun, update_mask: UPDATE_MASK });

  const showPreview = () => attempt(async () => {
    const previewed = text();
    const policies = readPolicies(previewed).map((policy) => ({
      ...policy,
      namespace: policy.namespace || namespace() || 'default',
    }));
    if (!policies.length) {
      throw new Error('the text has no [[policies]] entry. To remove a policy, keep its entry with only the group.');
    }
    const { changes = [] } = await request(policies, true);
    setMayBeSaved(false);
    if (text() === previewed) preview = { policies, changes };
  });

  const apply = () => attempt(async () => {
    if (!preview) return;
    const { policies, changes } = preview;
    // Only the previewed changes are sent, each on condition that its policy is still as previewed.
    const changed = changes.flatMap(({ before }) => policies
      .filter((policy) => policy.group === (before.group ?? '') && policy.namespace === (before.namespace || 'default'))
      .map((policy) => ({ ...policy, etag: before.etag ?? NO_POLICY })));
    const isApplied = async () => !(await request(changed.map((policy) => ({ ...policy, etag: '' })), true)).changes;
    await verified(request(changed), isApplied).catch((failure) => {
      // The node commits policies one by one, so a conflict may follow a change.
      setMayBeSaved(isInDoubt(failure) || (changed.length > 1 && failure.status === 409));
      throw failure;
    });
    await stored.refresh();
    edit(undefined);
    showToast(
      changes.length === 1 ? `Saved the policy of ${subject(changes[0].before)}` : `Saved ${changes.length} policies`,
    );
  });

  const editor = () => html`
    <form class="form" onSubmit=${showPreview}>
      ${ownDraft() && ownDraft()?.etag !== stored.value?.policy?.etag && !isBusy && !ownDraft()?.mayBeSaved
        && callout(
          'warn',
          'Someone changed this policy while you were editing',
          'The preview compares your text with their version.',
        )}
      <textarea name="policy" aria-label="Policy" rows=${Math.min(
        Math.max(text().split('\n').length + 1, 12), 40,
      )} spellcheck=${false} autocapitalize="off"
        readonly=${!isEditable} value=${text()} onInput=${(/** @type {FieldEvent} */ event) =>
          edit(event.currentTarget.value)} />
      ${(error || ownDraft()?.mayBeSaved) && callout(
        'bad',
        ownDraft()?.mayBeSaved ? 'The policy may have been saved: preview it again' : 'Nothing was changed',
        error && html`<code class="lines">${error}</code>`,
      )}
      ${isEditable && html`
        <div class="examples">
          <span class="soft">Add a rule:</span>
          ${Object.entries(EXAMPLES).map(([kind, example]) => html`
            <button type="button" class="small" onClick=${() => edit(withRule(text(), kind, example))}>${kind}</button>`)}
        </div>
        <div class="actions">
          <button class=${preview ? '' : 'primary'} disabled=${isBusy}>Preview</button>
          ${ownDraft() && html`<button type="button" onClick=${() => edit(undefined)}>Discard</button>`}
        </div>`}
    </form>`;

  return () => loaded(stored, ({ policy = {}, inherited = {} }) => html`
    <div class="grid two top">
      ${card(
        {
          title: isEditable ? 'Edit' : 'Policy file',
          note: isEditable ? 'TOML, as for rollcall groups policy apply' : 'read-only',
        },
        editor(),
      )}
      ${preview
        ? card({ title: 'Preview', note: 'not applied yet' }, changeList(preview.changes),
          preview.changes.length > 0 && html`
          <footer class="pager"><button class="primary" disabled=${isBusy} onClick=${apply}>Apply</button></footer>`)
        : card({
          title: 'Rules in force',
          action: group && may('read') && moreLink(policyHref(''), 'Namespace policy'),
        },
          ruleTable(policy, inherited), timeouts(policy, inherited))}
    </div>`);
}

/** Appends a rule under a name that the text does not use yet. */
function withRule(text = '', kind = '', example = '') {
  let name = kind;
  for (let number = 2; text.includes(`"${name}"`); number++) name = `${kind}-${number}`;
  return `${text.trimEnd()}\n\n[[policies.rules]]\nname = "${name}"\n${example}\n`;
}

/** @param {Policy} policy */
const subject = ({ group, namespace: where = 'default' }) =>
  (!group ? `the namespace ${where}` : where === (namespace() || 'default') ? group : `${group} in ${where}`);

/** @param {PolicyChange[]} changes */
function changeList(changes) {
  if (!changes.length) return empty('good', 'No changes', 'The text is equivalent to the stored policy.');
  return changes.map(({ before, after }) => {
    const lines = diffLines(writePolicy(before), writePolicy(after));
    const isEmpty = Object.keys(after).every((name) => ['namespace', 'group', 'etag'].includes(name));
    const amount = (sign = '') => plural(lines.filter((line) => line.sign === sign && line.line).length, 'line');
    return html`
      <div class="payload">
        <h3>
          ${isEmpty ? 'Removes' : before.etag ? 'Changes' : 'Creates'} the policy of ${subject(before)}
          <span class="soft"> ${amount('+')} added, ${amount('-')} removed</span>
        </h3>
        <pre class="diff">${lines.map(({ sign, line }) =>
          html`<${{ '+': 'ins', '-': 'del', ' ': 'span' }[sign]}>${sign} ${line}<//>`)}</pre>
      </div>`;
  });
}

/** @param {Policy} policy @param {Policy} inherited */
function timeouts(policy, inherited) {
  const timeout = (/** @type {'default_timeout' | 'max_timeout'} */ name) => (policy[name]
    ? writeDuration(policy[name])
    : inherited[name] && html`${writeDuration(inherited[name])} <span class="soft">inherited</span>`);
  const pairs = { 'Default timeout': timeout('default_timeout'), 'Maximum timeout': timeout('max_timeout') };
  return Object.values(pairs).some(Boolean) && facts(pairs);
}

/** @param {Policy} policy @param {Policy} inherited the part of the namespace's policy that applies */
function ruleTable(policy, inherited) {
  const rowsOf = (/** @type {Policy} */ { rules = [] }, isInherited = false) =>
    rules.map((rule) => ({ rule, kind: Object.keys(RULE_KINDS).find((kind) => kind in rule) ?? 'unknown', isInherited }));
  const rows = [...rowsOf(policy), ...rowsOf(inherited, true)];
  if (!rows.length) return empty('access', 'No rules', 'Rules limit, deny, steer or sample the calls to a group.');
  return table(rows, ({ rule, isInherited }) => `${isInherited} ${rule.name}`, [
    {
      title: 'Rule',
      cell: ({ rule, isInherited }) =>
        html`<${rule.name === param('rule') ? 'mark' : 'b'}>${rule.name}<//>${isInherited
          && html`<p class="soft">inherited</p>`}`,
    },
    {
      title: 'Kind',
      cell: ({ kind }) =>
        badge(kind === 'deny' ? 'bad' : kind === 'limit' || kind === 'breaker' ? 'warn' : 'info', kind),
    },
    {
      title: 'Settings',
      class: 'grow wrap',
      cell: ({ rule, kind }) => html`
        ${Object.keys(rule[kind] ?? {}).length > 0 && html`<code>${inline(rule[kind], RULE[kind])}</code>`}
        <p class="soft">${rule.when ? html`when <code>${inline(rule.when, RULE.when)}</code>` : 'for all calls'}</p>`,
    },
  ]);
}
