// The snapshots of the cluster or of one share, and their schedule.
import { api, session, useGet } from "../core/api.js";
import { ago, bytes, counted, date, filesLink, joinPath, number } from "../core/format.js";
import { html } from "../core/view.js";
import { ask } from "../ui/dialogs.js";
import { Badge, Button, Card, Loaded, Notice, Page, Table } from "../ui/parts.js";
import { Remove } from "./access-parts.js";
import { isLocked, LockButtons, LockText } from "./retention.js";
import { TrashCard } from "./trash.js";

const INCOMPLETE = "may lack data that was not synced, because a client could not flush or did not answer.";

const take = (own) => ask("Take a snapshot", {
  text: `It keeps ${own.share ? "the share's" : "all"} files as they are now, and takes space only for what changes later.`,
  fields: { name: { label: "Name", optional: true, hint: "Empty: a name with the time." } },
  verb: "Take",
  run: (values) => api.post("/snapshots", { ...values, ...own }).then(({ name, incomplete }) =>
    `The snapshot ${name} is taken${incomplete ? `, but it ${INCOMPLETE}` : "."}`),
});

const plan = (own, schedule) => ask("Schedule of snapshots", {
  text: "For each period, the newest snapshots stay.",
  fields: {
    schedule: {
      label: "Periods and counts",
      value: schedule,
      optional: true,
      placeholder: "hourly=24,daily=30",
      hint: "Periods: hourly, daily, weekly, monthly, or a time such as 15m. Empty: no schedule.",
    },
  },
  verb: "Save",
  run: (values) => api.put("/snapshot-schedule", { schedule: values.schedule ?? "", ...own }),
});

const setLimit = (share, limit) => ask(`Limit of ${share}`, {
  text: "Snapshots that exist stay. The schedule is never refused.",
  fields: { limit: { label: "Snapshots", type: "number", value: limit, hint: "Up to 2,000." } },
  verb: "Save",
  run: (values) => api.put("/snapshot-limit", { ...values, share }),
});

const columnsFor = (top) => ({
  Name: ({ name, note, incomplete }) => html`
    ${session.value.all_files && top ? html`<a href=${filesLink(joinPath(top, `.snapshots/${name}`))}>${name}</a>` : html`<b>${name}</b>`}
    ${incomplete && html` <${Badge} tone="warn">incomplete<//>`}
    ${note && html` <span class="muted">${note}</span>`}`,
  Taken: ({ taken_ns }) => html`${date(taken_ns)} <span class="muted">${ago(taken_ns)}</span>`,
  Period: ({ period }) => period || "by hand",
  "Deleting frees": ({ frees_bytes }) => (frees_bytes == null ? "being counted" : bytes(frees_bytes)),
  Lock: LockText,
});

const SHARES = {
  Share: ({ name }) => html`<a href="#/snapshots/${encodeURIComponent(name)}">${name}</a>`,
  Snapshots: ({ snapshot_count }) => number(snapshot_count),
  Schedule: ({ snapshot_schedule }) => snapshot_schedule.replaceAll(",", ", ") || "none",
};

export function Snapshots({ rest: [share = ""] }) {
  const shares = useGet("/shares").data?.shares ?? [];
  const top = share ? shares.find(({ name }) => name === share)?.path : "/";
  const own = share ? { share } : {};
  return html`
    <${Page} title=${share ? `Snapshots of ${share}` : "Snapshots"}>
      <${Loaded} of=${useGet("/snapshots", { ...own, with_sizes: true })}>${({ snapshots, schedule, purging, limit }) => html`
        <${Card} title="Schedule" actions=${html`
          ${share && html`<${Button} needs="administer" onClick=${() => setLimit(share, limit)}>Change the limit<//>`}
          <${Button} needs="administer" onClick=${() => plan(own, schedule)}>Change the schedule<//>`}>
          ${schedule
            ? html`<${Notice} tone="good" text="Snapshots are taken regularly: ${schedule.replaceAll(",", ", ")}." />`
            : html`<${Notice} tone="info" text="${share ? "This share" : "The whole cluster"} has no schedule." />`}
        <//>
        <${Card} title=${share ? `${snapshots.length} of at most ${limit} snapshots` : "Snapshots of the whole cluster"}
          hint="Every folder shows them in its hidden folder .snapshots."
          actions=${html`<${Button} needs="operate" icon="plus" onClick=${() => take(own)}>Take a snapshot<//>`}>
          ${purging > 0 && html`<${Notice} tone="info" text="The space of ${counted(purging, "deleted snapshot")} is being freed." />`}
          ${snapshots.some(({ incomplete }) => incomplete) && html`<${Notice} tone="warn" text="An incomplete snapshot ${INCOMPLETE}" />`}
          <${Table} label="Snapshots" rows=${snapshots.toReversed()} columns=${columnsFor(top)} empty="There are no snapshots."
            actions=${({ name, lock }) => html`
              <${LockButtons} of=${name} subject=${{ snapshot: name, ...own }} lock=${lock} />
              ${!isLocked(lock) && html`
                <${Remove} verb="Delete" of=${name} path="/snapshots/${name}" query=${own}
                  text="What only this snapshot has is gone for good." />`}`} />
        <//>`}
      <//>
      ${!share && shares.length > 0 && html`
        <${Card} title="Snapshots of shares" hint="They keep only the data of their own share.">
          <${Table} label="Snapshots of shares" rows=${shares} columns=${SHARES} />
        <//>`}
      ${!share && html`<${TrashCard} />`}
    <//>`;
}
