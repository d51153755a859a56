// Alerts, and who gets them.
import { api, Problem } from "../core/api.js";
import { ago, date, duration } from "../core/format.js";
import { html } from "../core/view.js";
import { ask } from "../ui/dialogs.js";
import { Badge, Button, Card, Empty, Notice, Page, Sentence, Table } from "../ui/parts.js";

const SETTINGS = "set `alerts:` in node.yaml: an e-mail address, a webhook or a command";
const RESOLVED = {
  Alert: (alert) => alert.name,
  "What was wrong": (alert) => html`<span class="wraps"><${Sentence} text=${alert.text} /></span>`,
  Began: (alert) => date(alert.since_ns),
  Lasted: (alert) => duration((alert.ended_ns - alert.since_ns) / 1e9),
};
const RECEIVERS = {
  Kind: (receiver) => receiver.kind,
  Target: (receiver) => receiver.target,
  "Set on": (receiver) => html`<span class="wraps">${receiver.nodes.join(", ")}</span>`,
  "Last message": ({ tried_ns, problem }) =>
    +tried_ns ? html`<${Badge} tone=${problem ? "bad" : "good"}>${problem || "delivered"}<//> ${ago(tried_ns)}` : "none yet",
};

const test = () => ask("Send a test", {
  text: "Every receiver gets a message that says that it is a test.",
  verb: "Send",
  async run() {
    const failed = (await api.post("/alerts/test")).receivers.filter((receiver) => receiver.problem);
    if (!failed.length) return "Every receiver has got the test.";
    const detail = failed.map(({ target, problem }) => `${target}: ${problem}`).join("; ");
    throw new Problem({ detail, remedy: "check the receiver, and `alerts:` in node.yaml" });
  },
});

const Firing = ({ alert }) => html`
  <${Notice} tone=${alert.severity === "critical" ? "bad" : "warn"} text=${alert.text} remedy=${alert.remedy}>
    <small class="aside">${alert.name}, ${alert.severity}<br />began ${ago(alert.since_ns)}</small>
  <//>`;

export function Alerts({ state: { alerts } }) {
  if (!alerts) return html`<${Page} title="Alerts"><${Empty}>Asking the cluster…<//><//>`;
  const { firing, resolved, receivers } = alerts;
  return html`
    <${Page} title="Alerts">
      <${Card} title="Firing" hint="A problem becomes an alert when it has lasted for some time.">
        ${firing.map((alert) => html`<${Firing} alert=${alert} />`)}
        ${!firing.length && html`<${Notice} tone="good" text="No alert is firing." />`}
      <//>
      <${Card} title="Receivers"
        actions=${receivers.length > 0 && html`<${Button} needs="operate" onClick=${test}>Send a test<//>`}>
        ${receivers.length
          ? html`<${Table} label="Receivers" rows=${receivers} columns=${RECEIVERS} />`
          : html`<${Notice} tone="info" text="Nobody gets a message when an alert fires." remedy=${SETTINGS} />`}
      <//>
      <${Card} title="Resolved">
        <${Table} label="Resolved alerts" rows=${resolved} columns=${RESOLVED} empty="No alert has ended in the last week." />
      <//>
    <//>`;
}
