// The trash: deleted files and the way back, and how long they are kept.
import { api, may, request, useGet } from "../core/api.js";
import { ago, bytes, counted, date, duration, number } from "../core/format.js";
import { html } from "../core/view.js";
import { ask, show } from "../ui/dialogs.js";
import { Button, Card, Loaded, Notice, Table } from "../ui/parts.js";

/** Says so if not all came back. */
function outcome({ path, restored, left, partial, problems }) {
  const notes = [
    ...problems,
    ...(partial ? ["The trash had already dropped entries of that time, so files may be missing."] : []),
  ];
  if (notes.length) show(`${path} is restored in part`, () => notes.map((text) => html`<${Notice} tone="info" text=${text} />`));
  const older = +left ? ` The trash still has ${counted(left, "other entry", "other entries")} below it.` : "";
  return `${counted(restored, "item")} restored in ${path}.${older}`;
}

const restore = ({ id, path, kind }) => ask(`Restore ${path.split("/").at(-1)}`, {
  text: `It comes back with its owner and rights${kind === "directory" ? ", and with all that was deleted together with it" : ""}.`,
  fields: { to: { label: "Restore as", value: path, pattern: "/.+" } },
  verb: "Restore",
  run: ({ to }) => api.post("/files/undelete", { path, id, to: to === path ? "" : to }).then(outcome),
});

const restoreAll = (path) => ask(`Restore what was deleted in ${path}`, {
  text: "Nothing is replaced: names that are in use again stay in the trash.",
  fields: { since_s: { label: "Deleted in the last", value: "15m", hint: "Such as 15m, 2h or 1d." } },
  verb: "Restore",
  run: (values) => api.post("/files/undelete", { path, ...values }).then(outcome),
});

/** What the trash has below a folder. */
export function TrashOf({ path }) {
  const below = (entry) => entry.path.slice(path.replace(/\/$/, "").length + 1) || entry.path;
  const columns = {
    Name: (entry) => html`<b>${below(entry)}${entry.kind === "directory" && "/"}</b>
      ${entry.replaced && html` <span class="muted">replaced</span>`}`,
    Deleted: ({ deleted_ns }) => html`${date(deleted_ns)} <span class="muted">${ago(deleted_ns)}</span>`,
    Size: ({ kind, size_bytes }) => (kind === "file" ? bytes(size_bytes) : "–"),
  };
  const actions = (entry) => may("write") && html`
    <${Button} kind="small" label="Restore ${below(entry)} from the trash" onClick=${() => restore(entry)}>Restore<//>`;
  return html`
    <${Loaded} of=${useGet("/files/trash", { path })}>${({ entries, complete }) => html`
      <div class="row">
        <h3 class="grow">In the trash</h3>
        ${entries.length > 1 && may("write") && html`<${Button} kind="small" onClick=${() => restoreAll(path)}>Restore all<//>`}
      </div>
      <${Table} label="Trash" rows=${entries} columns=${columns} actions=${actions} empty="The trash has nothing of this folder." />
      ${!complete && html`<${Notice} tone="info" text="There may be more entries. Open a folder below this one to see more of them." />`}`}
    <//>`;
}

const timeText = (keep_s) => (+keep_s ? duration(+keep_s) : "no trash");

const change = (share = "") => ask("How long deleted files are kept", {
  fields: {
    share: { label: "Share", value: share, optional: true, hint: "Empty: the cluster, and all shares without a time of their own." },
    keep_s: { label: "Time", optional: true, placeholder: "24h", hint: "Up to 365d. 0: no trash. Empty: the share follows the cluster." },
    confirmed: { label: "Also if older entries are lost", type: "checkbox" },
  },
  verb: "Save",
  run: ({ keep_s, ...values }) => api.put("/trash", keep_s ? { ...values, keep_s } : values).then(() => "The time is set."),
});

const empty = (share) => ask(share ? `Empty the trash of ${share}` : "Empty the whole trash", {
  text: "What it has is gone for good, unless a snapshot has it.",
  verb: "Empty",
  danger: true,
  run: async () => {
    const lines = (await (await request("DELETE", "/trash", { query: { share } })).text()).trim().split("\n");
    const { removed, end } = JSON.parse(lines.at(-1));
    return end ? `${counted(removed, "entry", "entries")} removed.` : "That was interrupted: try again.";
  },
});

const SHARES = {
  Share: ({ share }) => (share ? html`<b>${share}</b>` : "Outside of shares"),
  "Kept for": ({ share, keep_s, own }) => `${timeText(keep_s)}${share && !own ? ", as the cluster" : ""}`,
  Entries: ({ entries }) => number(entries),
  Size: ({ size_bytes }) => bytes(size_bytes),
  Oldest: ({ oldest_ns }) => date(oldest_ns),
};

/** The times and sizes of the whole cluster. It is left out until an upgrade is finalized. */
export function TrashCard() {
  const { data } = useGet("/trash");
  return data && html`
    <${Card} title="Trash" hint="Every folder shows its part under Deleted files."
      actions=${html`
        <${Button} needs="administer" onClick=${() => change()}>Change the time<//>
        <${Button} needs="administer" onClick=${() => empty()}>Empty the trash<//>`}>
      ${data.shortage && html`<${Notice} tone="info" text="The trash drops entries before their time, because ${data.shortage}." />`}
      <${Table} label="Trash" rows=${data.shares} columns=${SHARES} actions=${({ share }) => share && html`
        <${Button} needs="administer" kind="small" label="Change the time of ${share}" onClick=${() => change(share)}>Change<//>
        <${Button} needs="administer" kind="small" label="Empty the trash of ${share}" onClick=${() => empty(share)}>Empty<//>`} />
    <//>`;
}
