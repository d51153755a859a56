// Snapshots, and their schedule.
import { api, session, useGet } from "../core/api.js";
import { ago, counted, date, filesLink } from "../core/format.js";
import { html } from "../core/view.js";
import { ask } from "../ui/dialogs.js";
import { Button, Card, Loaded, Notice, Page, Table } from "../ui/parts.js";
import { Remove } from "./access-parts.js";
import { isLocked, LockButtons, LockText } from "./retention.js";
import { TrashCard } from "./trash.js";

const take = () => ask("Take a snapshot", {
  text: "It keeps all files as they are now, and takes space only for what changes later.",
  fields: { name: { label: "Name", optional: true, hint: "Empty: a name with the time." } },
  verb: "Take",
  run: (values) => api.post("/snapshots", values).then(({ name }) => `The snapshot ${name} is taken.`),
});

const plan = (schedule) => ask("Schedule of snapshots", {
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
  run: (values) => api.put("/snapshot-schedule", { schedule: values.schedule ?? "" }),
});

const SNAPSHOTS = {
  Name: ({ name }) =>
    session.value.all_files ? html`<a href=${filesLink(`/.snapshots/${name}`)}>${name}</a>` : html`<b>${name}</b>`,
  Taken: ({ taken_ns }) => html`${date(taken_ns)} <span class="muted">${ago(taken_ns)}</span>`,
  Period: ({ period }) => period || "by hand",
  Lock: LockText,
};

export function Snapshots() {
  return html`
    <${Page} title="Snapshots">
      <${Loaded} of=${useGet("/snapshots")}>${({ snapshots, schedule, purging }) => html`
        <${Card} title="Schedule"
          actions=${html`<${Button} needs="administer" onClick=${() => plan(schedule)}>Change the schedule<//>`}>
          ${schedule
            ? html`<${Notice} tone="good" text="Snapshots are taken regularly: ${schedule.replaceAll(",", ", ")}." />`
            : html`<${Notice} tone="info" text="There is no schedule: earlier versions of files are not kept." />`}
        <//>
        <${Card} title="All snapshots" hint="Every folder shows them in its hidden folder .snapshots."
          actions=${html`<${Button} needs="operate" icon="plus" onClick=${take}>Take a snapshot<//>`}>
          ${purging > 0 && html`<${Notice} tone="info" text="The space of ${counted(purging, "deleted snapshot")} is being freed." />`}
          <${Table} label="Snapshots" rows=${snapshots.toReversed()} columns=${SNAPSHOTS} empty="There are no snapshots."
            actions=${({ name, lock }) => html`
              <${LockButtons} of=${name} subject=${{ snapshot: name }} lock=${lock} />
              ${!isLocked(lock) && html`
                <${Remove} verb="Delete" of=${name} path="/snapshots/${name}" text="What only this snapshot has is gone for good." />`}`} />
        <//>`}
      <//>
      <${TrashCard} />
    <//>`;
}
