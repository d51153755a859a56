// What snapshots have: earlier versions, deleted files, and the way back.
import { api, may, urlOf, useGet } from "../core/api.js";
import { bytes, date, filesLink } from "../core/format.js";
import { html } from "../core/view.js";
import { ask, show } from "../ui/dialogs.js";
import { Button, Loaded, Notice, Table } from "../ui/parts.js";
import { TrashOf } from "./trash.js";

const IN_SNAPSHOT = /\/\.snapshots\/([^/]+)/;

/** Whether a path lies in a snapshot, or is the list of snapshots. Nothing can be changed there. */
export const isFrozen = (path) => /\/\.snapshots(\/|$)/.test(path);
export const snapshotOf = (path) => path.match(IN_SNAPSHOT)?.[1];
export const livePath = (path) => path.replace(IN_SNAPSHOT, "") || "/";

/** `path`: in a snapshot. */
export const restore = (path, kind) => ask(`Restore ${path.split("/").at(-1)}`, {
  text: `This copies it out of the snapshot ${snapshotOf(path)}.`,
  fields: {
    to: { label: "Restore as", value: livePath(path), pattern: "/.+" },
    overwrite: {
      label: kind === "directory" ? "Replace the files that exist there" : "Replace the file that exists there",
      type: "checkbox",
      hint: kind === "directory" && "Files that the snapshot does not have stay.",
    },
  },
  verb: "Restore",
  run: (values) => api.post("/files/copy", { path, ...values, recursive: true }).then(() => `${values.to} is restored.`),
});

const COLUMNS = {
  Snapshot: ({ snapshot, taken_ns }) => html`<b>${snapshot}</b> <span class="muted">${date(taken_ns)}</span>`,
  Size: ({ kind, size_bytes }) => (kind === "file" ? bytes(size_bytes) : "–"),
  Changed: ({ mtime_ns }) => date(mtime_ns),
};

function Kept({ route, path, label, columns, empty }) {
  const actions = ({ path, kind, name, snapshot }) => html`
    ${kind === "directory" && html`<${Button} kind="small" href=${filesLink(path)}>Open<//>`}
    ${kind === "file" && html`
      <${Button} kind="small" label="Download ${name} of ${snapshot}" href=${urlOf("/files/content", { path })} download="">Download<//>`}
    ${may("write") && kind !== "special" && html`
      <${Button} kind="small" label="Restore ${name} of ${snapshot}" onClick=${() => restore(path, kind)}>Restore<//>`}`;
  return html`
    <${Loaded} of=${useGet(route, { path })}>${({ entries, complete }) => html`
      <${Table} label=${label} rows=${entries} columns=${columns} actions=${actions} empty=${empty} />
      ${!complete && html`<${Notice} tone="info" text="There may be more. Open a snapshot to see all that it has." />`}`}
    <//>`;
}

export const showVersions = (path) => show(`Earlier versions of ${path}`, () => html`
  <${Kept} route="/files/versions" path=${path} label="Versions" columns=${COLUMNS} empty="No snapshot has this file." />`, "wide");

export const showDeleted = (path) => show(`Deleted in ${path}`, () => html`
  <${TrashOf} path=${path} />
  <h3>In snapshots</h3>
  <${Kept} route="/files/deleted" path=${path} label="Deleted files" columns=${{ Name: ({ name }) => name, ...COLUMNS }}
    empty="No snapshot has a file that is missing here." />`, "wide");
