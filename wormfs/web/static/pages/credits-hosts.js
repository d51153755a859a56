// Hosted disks: what each keeps and earns, its reputation, and the reasons for it.
import { api, may } from "../core/api.js";
import { accountName, percent, sum } from "../core/credits.js";
import { bytes, number } from "../core/format.js";
import { html } from "../core/view.js";
import { ask, show } from "../ui/dialogs.js";
import { Badge, Button, Empty, Facts, Meter, Sentence } from "../ui/parts.js";

const GOOD_REPUTATION = 900; // as in `wormfs status`
const PROOFS = {
  passed: "Proofs passed",
  late: "Answered too late",
  missed: "Not answered",
  lost: "Chunks missing or damaged",
  wrong: "Chunks with a wrong answer",
};

const nodeName = (disk) => disk.node.split("/").at(-1);

function stateOf(disk) {
  if (disk.shunned) return { tone: "bad", word: "gets no chunks" };
  if (!disk.online) return { tone: "bad", word: "offline" };
  return disk.reputation < GOOD_REPUTATION ? { tone: "warn", word: "earns less" } : { tone: "good", word: "online" };
}

function showProofs(disk) {
  const replies = sum(disk.days, "replies");
  const facts = {
    ...Object.fromEntries(Object.entries(PROOFS).map(([field, name]) => [name, number(sum(disk.days, field))])),
    "Time for an answer": replies > 0 && `${number(sum(disk.days, "reply_ms") / replies)} ms`,
  };
  show(`Disk ${disk.disk} of ${nodeName(disk)}`, () => html`<p class="muted">In the last 30 days.</p><${Facts} of=${facts} />`);
}

const pardon = (disk) => ask(`Pardon disk ${disk.disk} of ${nodeName(disk)}`, {
  text: "The cluster forgets the history of this disk. Do this if the disk was repaired, or was blamed wrongly.",
  verb: "Pardon",
  run: () => api.delete(`/hosts/${disk.disk}/history`).then(() => "The disk begins anew."),
});

function HostedDisk({ disk, earning, amounts, withOwner }) {
  const { tone, word } = stateOf(disk);
  const name = `${nodeName(disk)}, disk ${disk.disk}`;
  const facts = {
    Owner: withOwner && accountName(disk.owner),
    Keeps: bytes(disk.chunk_bytes),
    Earns: amounts && `${amounts.monthly(earning?.hourly_units ?? 0)} a month`,
    Uptime: percent(disk.uptime),
    Reputation: html`<b>${percent(disk.reputation)}</b>`,
  };
  return html`
    <li class="card hosted" aria-label=${name}>
      <header class="row"><h3 class="grow">${name}</h3><${Badge} tone=${tone}>${word}<//></header>
      <div>
        <${Facts} of=${facts} />
        <${Meter} value=${disk.reputation} max="1000" label="Reputation of ${name}"
          tone=${disk.shunned ? "bad" : disk.reputation < GOOD_REPUTATION ? "warn" : "good"} />
      </div>
      <ul class="reasons">${disk.reasons.map((text) => html`<li><${Sentence} text=${text} /></li>`)}</ul>
      <footer>
        ${may("administer") && disk.reasons.length > 0 &&
          html`<${Button} kind="small" label="Pardon ${name}" onClick=${() => pardon(disk)}>Pardon<//>`}
        <${Button} kind="small" label="Proofs of ${name}" onClick=${() => showProofs(disk)}>Proofs<//>
      </footer>
    </li>`;
}

/** `disks`: as in /hosts. `earnings`: as in balances; with `amounts` only for those who may see them. */
export function HostedDisks({ disks, earnings = [], empty, ...shown }) {
  if (!disks.length) return html`<${Empty}>${empty}<//>`;
  const byDisk = new Map(earnings.map((each) => [each.disk, each]));
  return html`
    <ul class="hosted-disks">
      ${disks.map((disk) => html`<${HostedDisk} key=${disk.disk} disk=${disk} earning=${byDisk.get(disk.disk)} ...${shown} />`)}
    </ul>`;
}
