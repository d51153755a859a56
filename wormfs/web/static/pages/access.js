// Who may do what, and who did what.
import { api, may, Problem, useGet } from "../core/api.js";
import { date } from "../core/format.js";
import { html, useState } from "../core/view.js";
import { ask, Form } from "../ui/dialogs.js";
import { Badge, Button, Card, Loaded, Notice, Page, Table, Tabs } from "../ui/parts.js";
import { Machines } from "./access-machines.js";
import { Shares } from "./access-shares.js";
import { Users } from "./access-users.js";

const FILTERS = {
  identity: { label: "Who", optional: true, placeholder: "user/anna" },
  path: { label: "Path", optional: true, placeholder: "/photos" },
  since: { label: "From", optional: true, type: "datetime-local" },
  until: { label: "To", optional: true, type: "datetime-local" },
  limit: { label: "Newest", options: { 100: "100", 1000: "1,000" } },
  steps: { label: "Show the steps of uploads", type: "checkbox" },
};
const STAGED = /\/\.wormfs-(upload-[0-9a-f]{24}|put-[0-9a-f]{16})(\/|$)/;
const STEPS_PER_UPLOAD = 10;

/** An upload is written under a hidden name. Keep only the step that gives the file its real one. */
const withoutSteps = (records) => records.flatMap((record) => {
  if (!STAGED.test(record.path ?? "")) return [record];
  return record.to && !STAGED.test(record.to) ? [{ ...record, what: "stored", path: record.to, to: "" }] : [];
});

const nanoseconds = (time, extraMs = 0) => (time ? `${Date.parse(time) + extraMs}000000` : undefined);
const RECORDS = {
  Time: ({ time }) => html`<time datetime=${time} title=${time}>${date(Date.parse(time) * 1e6)}</time>`,
  Kind: ({ kind }) => html`<${Badge} tone=${{ refusal: "bad", admin: "info" }[kind]}>${kind}<//>`,
  Who: (record) => record.who,
  What: ({ what, path, to, result, times }) => html`
    <span class="wraps">
      ${what} ${path}${to && ` → ${to}`}${times && ` (${times} times)`} <span class="muted">${result}</span>
    </span>`,
};

const verify = () => ask("Verify the trails", {
  text: "Each node checks that nobody has changed or removed its records.",
  verb: "Verify",
  async run() {
    const { trails } = await api.post("/audit/verify");
    const detail = trails.flatMap(({ node, problems }) => problems.map((text) => `${node}: ${text}`)).join("; ");
    if (!detail) return "All trails are whole.";
    throw new Problem({ detail, remedy: "start nodes that are down; for changed records, find out who has root there" });
  },
});

function Audit() {
  const [{ since, until, steps, limit = 100, ...names }, setQuery] = useState({});
  const asked = steps ? limit : limit * STEPS_PER_UPLOAD;
  const query = { ...names, limit: asked, since_ns: nanoseconds(since), until_ns: nanoseconds(until, 59999) };
  return html`
    <${Card} title="Audit trail" hint="Changes of files, logins, refusals and admin operations."
      actions=${html`<${Button} onClick=${verify}>Verify the trails<//>`}>
      <div class="filters"><${Form} fields=${FILTERS} verb="Search" run=${async (values) => setQuery(values)} /></div>
      <${Loaded} of=${useGet("/audit", query)}>
        ${({ records, problems }) => html`
          ${problems.map((text) => html`<${Notice} tone="warn" text=${text} />`)}
          <${Table} label="Records" rows=${(steps ? records : withoutSteps(records)).slice(0, limit)} columns=${RECORDS}
            empty="No record matches." />`}
      <//>
    <//>`;
}

export function Access({ rest: [wanted] }) {
  const tabs = { shares: "Shares", machines: "Machines and tokens", users: "Users" };
  if (may("administer")) tabs.audit = "Audit";
  const tab = Object.hasOwn(tabs, wanted) ? wanted : "shares";
  return html`
    <${Page} title="Access">
      <${Tabs} page="access" of=${tabs} current=${tab} />
      <${{ shares: Shares, machines: Machines, users: Users, audit: Audit }[tab]} />
    <//>`;
}
