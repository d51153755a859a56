// Search by name, in a folder and all below it.
import { useGet } from "../core/api.js";
import { bytes, date, filesLink, parentOf } from "../core/format.js";
import { html } from "../core/view.js";
import { ask, show } from "../ui/dialogs.js";
import { Loaded, Notice, Table } from "../ui/parts.js";
import { showFile } from "./file-details.js";

const FOUND = {
  Name: ({ kind, path, name }) => (kind === "directory"
    ? html`<a href=${filesLink(path)}>${name}</a>`
    : html`<button class="link" onClick=${() => showFile(path, name)}>${name}</button>`),
  Folder: ({ path }) => html`<a class="wraps" href=${filesLink(parentOf(path))}>${parentOf(path)}</a>`,
  Size: ({ kind, size_bytes }) => (kind === "file" ? bytes(size_bytes) : "–"),
  Changed: ({ mtime_ns }) => date(mtime_ns),
};

const Found = ({ path, name }) => html`
  <${Loaded} of=${useGet("/files/search", { path, name })}>${({ entries, complete }) => html`
    ${!complete && html`
      <${Notice} tone="info" text="The search has stopped early." remedy="type more of the name, or search in a smaller folder" />`}
    <${Table} label="Found" rows=${entries} columns=${FOUND} empty="Nothing has such a name." />`}
  <//>`;

export const search = (path) => ask(`Search in ${path}`, {
  fields: { name: { label: "Part of the name", maxlength: 255 } },
  verb: "Search",
  run: async ({ name }) => show(`“${name}” in ${path}`, () => html`<${Found} path=${path} name=${name} />`, "wide"),
});
