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
  limit: { label: "Newest", options: { 100: "100", 1000: "1,000" } },
};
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
  const [query, setQuery] = useState({});
  return html`
    <${Card} title="Audit trail" hint="Changes of files, logins, refusals and admin operations."
      actions=${html`<${Button} onClick=${verify}>Verify the trails<//>`}>
      <div class="filters"><${Form} fields=${FILTERS} verb="Search" run=${async (values) => setQuery(values)} /></div>
      <${Loaded} of=${useGet("/audit", query)}>
        ${({ records, problems }) => html`
          ${problems.map((text) => html`<${Notice} tone="warn" text=${text} />`)}
          <${Table} label="Records" rows=${records} columns=${RECORDS} empty="No record matches." />`}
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
