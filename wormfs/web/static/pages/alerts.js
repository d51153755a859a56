// Alerts, and who gets them.
import { api, Problem } from "../core/api.js";
import { ago, date, duration } from "../core/format.js";
import { html } from "../core/view.js";
import { act, ask } from "../ui/dialogs.js";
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

const silence = ({ name, subject }) => ask(`Silence ${name}`, {
  text: "The alert stays on this page, but no receiver gets a message about it.",
  fields: { for_s: { label: "For", options: { 3600: "1 hour", 14400: "4 hours", 86400: "1 day", 604800: "7 days" }, value: 14400 } },
  verb: "Silence",
  run: (values) => api.post("/alerts/silences", { name, subject, ...values }),
});

const endSilence = ({ name, subject }) => act(api.post("/alerts/silences", { name, subject, for_s: 0 }), "The silence has ended.");
const titleOf = ({ name, subject }) => (subject ? `${name} of ${subject}` : name);
const SILENCES = { Alert: titleOf, Until: (each) => date(each.until_ns), By: (each) => each.by };

function Firing({ alert, silences }) {
  const silenced = silences.some(({ name, subject }) => name === alert.name && ["", alert.subject].includes(subject));
  return html`
    <${Notice} tone=${alert.severity === "critical" ? "bad" : "warn"} text=${alert.text} remedy=${alert.remedy}>
      <small class="aside">${alert.name}, ${alert.severity}<br />began ${ago(alert.since_ns)}</small>
      ${silenced
        ? html`<${Badge}>silenced<//>`
        : html`<${Button} needs="operate" kind="small" label="Silence ${titleOf(alert)}" onClick=${() => silence(alert)}>Silence<//>`}
    <//>`;
}

export function Alerts({ state: { alerts } }) {
  if (!alerts) return html`<${Page} title="Alerts"><${Empty}>Asking the cluster…<//><//>`;
  const { firing, resolved, receivers, silences } = alerts;
  return html`
    <${Page} title="Alerts">
      <${Card} title="Firing" hint="A problem becomes an alert when it has lasted for some time.">
        ${firing.map((alert) => html`<${Firing} alert=${alert} silences=${silences} />`)}
        ${!firing.length && html`<${Notice} tone="good" text="No alert is firing." />`}
      <//>
      ${silences.length > 0 && html`
        <${Card} title="Silences">
          <${Table} label="Silences" rows=${silences} columns=${SILENCES} actions=${(each) => html`
            <${Button} needs="operate" kind="small" label="End the silence of ${titleOf(each)}" onClick=${() => endSilence(each)}>End<//>`} />
        <//>`}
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
