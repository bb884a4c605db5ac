// Exports devices for a spreadsheet, and imports a file after a preview. The node writes and checks the
// files with the same code as the CLI.
import { rpc } from '../../core/api.js';
import { bytes, capitalize, count, plural } from '../../core/format.js';
import { namespace } from '../../core/router.js';
import { html } from '../../core/view.js';
import { openDialog } from '../../ui/dialog.js';
import { field } from '../../ui/forms.js';
import { callout, prose } from '../../ui/layout.js';
import { table } from '../../ui/table.js';
import { showToast } from '../../ui/toast.js';
import { applyToEach, createDevice, showFailures, updateDevice } from './actions.js';

/** The limit of `PlanDeviceImportRequest.file`. */
const MAX_FILE_BYTES = 3_000_000;
/** Enough to send such a file at 64 kbit/s. */
const TIMEOUT_MS = 600_000;
const SHOWN_ROWS = 500;

/** Downloads the devices that match `query`. @param {{ namespace: string }} query */
export async function exportDevices(query) {
  showToast('Exporting…');
  try {
    const { csv } = await rpc('ExportDevices', { query }, { timeoutMs: TIMEOUT_MS });
    const href = URL.createObjectURL(new Blob([csv], { type: 'text/csv' }));
    const download = `devices-${query.namespace || 'default'}.csv`;
    Object.assign(document.createElement('a'), { href, download }).click();
    setTimeout(() => URL.revokeObjectURL(href), TIMEOUT_MS);
    showToast(`Exported ${download}`);
  } catch (error) {
    openDialog({ title: 'Cannot export', body: () => callout('bad', capitalize(/** @type {Error} */ (error).message)) });
  }
}

/** Asks for a file, and previews its changes. @param {() => unknown} onChange */
export function importDevices(onChange) {
  openDialog({
    title: 'Import devices',
    body: () => html`
      <p>Of an export, only the cells that you edited are applied. Nothing changes until you confirm the preview.</p>
      ${field(
        'CSV or JSON file',
        { name: 'file', type: 'file', required: true },
        'Columns: device_id, and optionally groups, enabled and label:KEY.',
      )}
      ${field('Columns to ignore', { name: 'ignored', placeholder: 'optional, separated by commas' })}
      ${field('Encoding', { name: 'encoding', placeholder: 'UTF-8', suggestions: ['windows-1250', 'windows-1251', 'windows-1252', 'gbk'] })}`,
    action: 'Preview',
    submit: async ({ file, ignored, encoding }, signal) => preview({
      namespace: namespace(),
      file: await base64(/** @type {File} */ (/** @type {unknown} */ (file))),
      ignored_columns: ignored.split(',').map((name) => name.trim()).filter(Boolean),
      encoding: encoding.trim(),
    }, signal, onChange),
  });
}

/** @param {File} file */
async function base64(file) {
  if (file.size > MAX_FILE_BYTES) {
    throw new Error(`the file is larger than ${bytes(MAX_FILE_BYTES)}: split it, or import it with the CLI`);
  }
  return btoa(Array.from(new Uint8Array(await file.arrayBuffer()), (byte) => String.fromCharCode(byte)).join(''));
}

/** Replaces the CLI's flags in a message with the fields of the dialog. */
const withFieldNames = (message = '') =>
  message.replace(/--ignore-column/g, '“Columns to ignore”').replace(/--encoding/g, '“Encoding”');

/** @param {ImportPlan} plan */
const noteList = ({ notes = [] }) => notes.map((note) => callout('info', prose(capitalize(withFieldNames(note)))));

/**
 * @template {{ row: number }} Row
 * @param {Row[]} rows
 * @param {Column<Row>[]} columns
 */
const rowTable = (rows, columns) => html`
  <div class="preview" tabindex="0" role="region" aria-label="Rows">
    ${table(rows.slice(0, SHOWN_ROWS), ({ row }) => row, [{ title: 'Row', class: 'tight', cell: ({ row }) => row }, ...columns])}
  </div>
  ${rows.length > SHOWN_ROWS && html`<p class="soft">The first ${SHOWN_ROWS} of ${count(rows.length)} rows are shown.</p>`}`;

/**
 * @param {object} request a `PlanDeviceImportRequest`
 * @param {AbortSignal} signal
 * @param {() => unknown} onChange
 */
async function preview(request, signal, onChange) {
  const plan = await rpc('PlanDeviceImport', request, { signal, timeoutMs: TIMEOUT_MS }).catch((error) => {
    throw new Error(withFieldNames(error.message));
  });
  const { errors } = plan;
  if (!errors) return confirmChanges(plan, onChange);
  openDialog({
    title: `${plural(errors.length, 'row')} cannot be imported`,
    body: () => html`
      <p>Nothing was changed.</p>
      ${rowTable(errors, [{ title: 'Error', class: 'wrap', cell: ({ message }) => prose(capitalize(withFieldNames(message))) }])}
      ${noteList(plan)}`,
    action: errors.some((error) => error.reformatted) ? 'Skip the reformatted cells' : undefined,
    submit: (_, again) => preview({ ...request, skip_reformatted: true }, again, onChange),
  });
}

/** @param {ImportPlan} plan @param {() => unknown} onChange */
function confirmChanges(plan, onChange) {
  const changes = (plan.changes ?? []).map((change) =>
    ({ ...change, device_id: (change.create ?? change.update)?.device_id ?? '' }));
  const send = async (/** @type {ImportChange} */ { create, update }) =>
    (create ? createDevice(create) : update && updateDevice(update));
  const subject = plural(changes.length, 'device');
  /** @type {number | undefined} */
  let finished;
  openDialog({
    title: changes.length ? `Change ${subject}?` : 'Nothing to change',
    body: () => html`
      ${changes.length > 0 && rowTable(changes, [
        { title: 'Device', class: 'id', cell: (change) => html`<span>${change.device_id}</span>` },
        { title: 'Change', cell: ({ create, detail }) => (create ? 'Create' : detail ? 'Update' : 'Register') },
        { title: 'New values', class: 'wrap', cell: (change) => change.detail },
      ])}
      <p>${plural(plan.unchanged, 'row')} without changes.</p>
      ${noteList(plan)}
      ${finished !== undefined && html`<progress aria-label="Changed devices" max=${changes.length} value=${finished} />`}`,
    action: changes.length ? 'Apply' : undefined,
    async submit(_, signal) {
      const { changed, failures } = await applyToEach(changes, send, signal, (total) => (finished = total));
      await onChange();
      const result = `Changed ${count(changed.length)} of ${subject}`;
      if (!failures.length) return result;
      showFailures(result, failures, 'It is safe to import the file again.');
      return '';
    },
  });
}
