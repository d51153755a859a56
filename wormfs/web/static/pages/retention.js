// Retention rules, sealed files, and the locks of snapshots.
import { api, useGet, useLoaded } from "../core/api.js";
import { counted, date, duration } from "../core/format.js";
import { html, useState } from "../core/view.js";
import { ask } from "../ui/dialogs.js";
import { Badge, Button, Card, Loaded, Page, Table } from "../ui/parts.js";
import { ListCard, Remove, RowButton } from "./access-parts.js";

const SHOWN_FILES = 100;
const MODES = { governance: "Governance: an administrator can lift it", compliance: "Compliance: nobody can lift it" };
const PATH = { label: "Path", placeholder: "/records" };
const PERIOD = { label: "Keep for", placeholder: "7y", pattern: ".*[A-Za-z].*", hint: "Such as 30d or 7y. A year is 365 days." };
const CONFIRMED = { label: "I know that nobody can take compliance mode back", type: "checkbox" };
const TERMS = { period_s: PERIOD, mode: { label: "Mode", options: MODES } };

const hasDate = (lock) => lock?.mode in MODES;
export const isLocked = (lock) => hasDate(lock) || lock?.legal_hold;
export const LockText = ({ lock }) => html`
  ${hasDate(lock) && `${lock.mode} until ${date(lock.until_ns)} `}
  ${lock?.legal_hold && html`<${Badge} tone="warn">legal hold<//>`}${!isLocked(lock) && "–"}`;

const setRule = () => ask("Set a rule", {
  text: "A file below the folder is sealed by `chmod -w`, by an S3 upload, or after the quiet period.",
  fields: {
    path: PATH,
    ...TERMS,
    quiet_s: { label: "Quiet period", optional: true, hint: "Such as 1h. It also seals the files that are there now." },
    confirmed: CONFIRMED,
  },
  verb: "Set",
  run: (values) => api.put("/retention/rules", { ...values, quiet_s: values.quiet_s || 0 }),
});

const CHANGES = {
  Lock: { action: "seal", text: "It cannot be changed or removed for this time.", fields: { ...TERMS, confirmed: CONFIRMED } },
  Extend: { action: "extend", text: "The time counts from now.", fields: { period_s: PERIOD, confirmed: CONFIRMED } },
  Hold: { action: "hold", text: "A legal hold keeps it, whatever its date, until an administrator releases it." },
  Release: { action: "release", text: "The legal hold ends. A date still holds.", danger: true },
  Lift: { action: "lift", text: "The lock ends before its date. The audit trail records who lifted it.", danger: true },
};

/** Ask for a change of a lock. Without `subject`, the person names a file. */
function change(verb, of, subject) {
  const { action, fields, ...form } = CHANGES[verb];
  const run = (values) => api.post(`/retention/locks/${action}`, { ...subject, ...values });
  ask(`${verb} ${of}`, { ...form, verb, run, fields: subject ? fields : { path: PATH, ...fields } });
}

/** The buttons of a row. `subject`: `{path}` or `{snapshot}`. */
export function LockButtons({ of, subject, lock }) {
  const verbs = [hasDate(lock) ? "Extend" : "Lock", lock?.legal_hold ? "Release" : "Hold"];
  if (lock?.mode === "governance") verbs.push("Lift");
  return verbs.map((verb) => html`<${RowButton} verb=${verb} of=${of} onClick=${() => change(verb, of, subject)} />`);
}

/** The sealed files behind a path. The master's pages may be empty although more follow. */
async function sealedAfter(after) {
  const files = [];
  do {
    const page = await api.get("/retention/files", { after });
    files.push(...page.files);
    after = page.next;
  } while (after && files.length < SHOWN_FILES);
  return { files, next: after };
}

const FILES = { File: ({ path }) => html`<b>${path}</b>`, Lock: LockText };

function SealedFiles({ figures }) {
  const [after, setAfter] = useState("");
  const hint = figures && `${counted(figures.sealed_files, "sealed file")}, ${
    counted(figures.locked_snapshots, "locked snapshot")} and ${counted(figures.legal_holds, "legal hold")}.`;
  const add = (verb) => html`<${Button} needs="administer" onClick=${() => change(verb, "a file")}>${verb} a file<//>`;
  return html`
    <${Card} title="Sealed files" hint=${hint} actions=${["Lock", "Hold"].map(add)}>
      <${Loaded} of=${useLoaded(() => sealedAfter(after), after)}>${({ files, next }) => html`
        <${Table} label="Sealed files" rows=${files} columns=${FILES} empty="There are no sealed files to show."
          actions=${({ path, lock }) => html`<${LockButtons} of=${path} subject=${{ path }} lock=${lock} />`} />
        ${after && html`<${Button} onClick=${() => setAfter("")}>First page<//>`}
        ${next && html`<${Button} onClick=${() => setAfter(next)}>Next page<//>`}`}
      <//>
    <//>`;
}

const RULES = {
  Folder: ({ path }) => html`<b>${path}</b>`,
  Mode: ({ rule }) => rule.mode + (rule.received ? " (received: it seals nothing here)" : ""),
  "Kept for": ({ rule }) => duration(rule.period_s),
  "Quiet period": ({ rule }) => (+rule.quiet_s ? duration(rule.quiet_s) : "–"),
};

export function Retention() {
  const loaded = useGet("/retention/rules");
  return html`
    <${Page} title="Retention">
      <${ListCard} title="Rules" hint="Nobody can change or remove a sealed file until its date." loaded=${loaded}
        add=${["Set a rule", setRule]} rows=${({ rules }) => rules} columns=${RULES} empty="There are no rules."
        actions=${({ path }) => html`
          <${Remove} of="the rule of ${path}" path="/retention/rules" query=${{ path }} text="Sealed files keep their locks." />`} />
      ${loaded.data?.may_list_files && html`<${SealedFiles} figures=${loaded.data.figures} />`}
    <//>`;
}
