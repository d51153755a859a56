// The entries of a folder: filtered, sorted, and shown a hundred at a time.
import { urlOf } from "../core/api.js";
import { byName, bytes, counted, date, filesLink, joinPath, number } from "../core/format.js";
import { html, useMemo, useState } from "../core/view.js";
import { Icon } from "../ui/icon.js";
import { Button, Empty } from "../ui/parts.js";
import { copyOne, moveMany, moveOne, remove } from "./file-actions.js";
import { isPicture, showFile } from "./file-details.js";
import { restore } from "./file-history.js";

const ROWS = 100;
const ORDERS = {
  Name: (a, b) => byName(a.name, b.name),
  Size: (a, b) => a.size_bytes - b.size_bytes,
  Changed: (a, b) => a.mtime_ns - b.mtime_ns,
};
const isFolder = (entry) => entry.kind === "directory";

function Row({ folder, entry, writable, restorable, checked, check }) {
  const { name, kind } = entry;
  const path = joinPath(folder, name);
  const icon = html`<${Icon} name=${{ directory: "files", symlink: "link" }[kind] ?? (isPicture(name) ? "picture" : "file")} />`;
  return html`
    <tr>
      ${writable && html`<td><input type="checkbox" aria-label="Select ${name}" checked=${checked} onChange=${check} /></td>`}
      <td class="name">
        ${isFolder(entry)
          ? html`<a href=${filesLink(path)} title=${name}>${icon}${name}</a>`
          : html`<button onClick=${() => showFile(path, name)} title=${name}>${icon}${name}</button>`}
      </td>
      <td class="size">${kind === "file" || entry.hasTotal ? bytes(entry.size_bytes) : "–"}</td>
      <td class="changed">${date(entry.mtime_ns)}</td>
      <td class="actions">
        ${kind === "file" && html`<${Button} icon="download" label="Download ${name}" href=${urlOf("/files/content", { path })} download="" />`}
        ${restorable && kind !== "special" && html`
          <${Button} kind="small" label="Restore ${name}" onClick=${() => restore(path, kind)}>Restore<//>`}
        ${writable && html`
          ${kind !== "special" && html`<${Button} icon="copy" label="Copy ${name}" onClick=${() => copyOne(path, kind)} />`}
          <${Button} icon="move" label="Move or rename ${name}" onClick=${() => moveOne(path)} />
          <${Button} icon="trash" label="Delete ${name}" onClick=${() => remove(folder, [entry])} />`}
      </td>
    </tr>`;
}

const Headings = ({ order, setOrder }) => Object.keys(ORDERS).map((by) => html`
  <th scope="col" class=${by.toLowerCase()} aria-sort=${by !== order.by ? undefined : order.sign > 0 ? "ascending" : "descending"}>
    <button onClick=${() => setOrder({ by, sign: by === order.by ? -order.sign : 1 })}>${by}</button>
  </th>`);

const Pager = ({ folder, count, first, setFirst }) => html`
  <div class="row">
    <small class="grow" role="status">
      ${count > ROWS && `${number(first + 1)} to ${number(Math.min(first + ROWS, count))} of `}
      ${counted(count, "entry", "entries")}${!folder.isWhole && " so far; the folder has more"}
    </small>
    ${!folder.isWhole && !folder.isLoading && html`<${Button} kind="small" onClick=${() => folder.loadMore()}>Load more<//>`}
    ${count > ROWS && html`
      <${Button} kind="small" disabled=${!first} onClick=${() => setFirst(first - ROWS)}>Previous<//>
      <${Button} kind="small" disabled=${first + ROWS >= count} onClick=${() => setFirst(first + ROWS)}>Next<//>`}
  </div>`;

export function FileTable({ folder, entries, writable, restorable, sizes }) {
  const [filter, setFilter] = useState("");
  const [order, setOrder] = useState({ by: "Name", sign: 1 });
  const [wantedFirst, setFirst] = useState(0);
  const [checked, setChecked] = useState([]);
  const sorted = useMemo(() => {
    const totals = new Map(sizes.map((each) => [each.path.split("/").at(-1), each.bytes]));
    const sized = (entry) =>
      (isFolder(entry) && totals.has(entry.name) ? { ...entry, size_bytes: totals.get(entry.name), hasTotal: true } : entry);
    return entries.map(sized).sort((a, b) => isFolder(b) - isFolder(a) || order.sign * ORDERS[order.by](a, b));
  }, [entries, order, sizes]);
  const found = useMemo(() => sorted.filter(({ name }) => name.toLowerCase().includes(filter)), [sorted, filter]);
  if (!entries.length) return html`<${Empty}>This folder is empty.${writable && " Drop files here to upload them."}<//>`;
  const first = wantedFirst < found.length ? wantedFirst : 0;
  const rows = found.slice(first, first + ROWS);
  // Only rows on the screen count: nobody deletes a file that a filter hides.
  const keyOf = (entry) => `${entry.inode}/${entry.name}`;
  const chosen = rows.filter((entry) => checked.includes(keyOf(entry)));
  const check = (some) => ({ target }) =>
    setChecked((target.checked ? [...chosen, ...some] : chosen.filter((each) => !some.includes(each))).map(keyOf));
  return html`
    <div class="row">
      <input type="search" aria-label="Filter by name" placeholder="Filter by name"
        onInput=${({ target }) => (setFilter(target.value.toLowerCase()), setFirst(0))} />
      ${chosen.length > 0 && html`
        <${Button} kind="last" onClick=${() => moveMany(folder.path, chosen)}>Move ${chosen.length}<//>
        <${Button} onClick=${() => remove(folder.path, chosen)}>Delete ${chosen.length}<//>`}
    </div>
    <table class="entries" aria-label="Entries">
      <thead><tr>
        ${writable && html`
          <td><input type="checkbox" aria-label="Select all on this page" onChange=${check(rows)}
            checked=${rows.length > 0 && chosen.length === rows.length} /></td>`}
        <${Headings} order=${order} setOrder=${setOrder} />
        <th scope="col" class="actions"><span class="unseen">Actions</span></th>
      </tr></thead>
      <tbody>
        ${rows.map((entry) => html`
          <${Row} key=${entry.name} folder=${folder.path} entry=${entry} writable=${writable} restorable=${restorable}
            checked=${chosen.includes(entry)} check=${check([entry])} />`)}
      </tbody>
    </table>
    <${Pager} folder=${folder} count=${found.length} first=${first} setFirst=${setFirst} />`;
}
