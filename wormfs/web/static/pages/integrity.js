// Repair, jobs, checks and backup.
import { api, Problem, request, urlOf } from "../core/api.js";
import { ago, bytes, counted, duration, number, policyText } from "../core/format.js";
import { html, useEffect, useRef, useState } from "../core/view.js";
import { act, ask, show } from "../ui/dialogs.js";
import { Badge, Button, Card, Empty, Facts, Failure, Meter, Notice, Page, Table } from "../ui/parts.js";

const RATE_WINDOW_MS = 30000;
const FINDINGS_MAX = 200;
const NAMES = {
  drain: "Drain",
  rebalance: "Rebalance",
  convert: "Convert",
  scrub: "Scrub",
  parity: "Parity scrub",
  pack: "Pack",
  dedup: "Dedup",
  remove: "Removal of",
  compare: "Comparison with the disks",
};

export function RepairNow({ repair }) {
  if (!repair?.pending.length) return null;
  const run = () => act(api.post("/repair"), "Rebuilding has begun.");
  return html`<${Button} needs="operate" kind="primary" onClick=${run}>Rebuild now<//>`;
}

function Progress({ label, doneBytes, leftBytes, bytesS }) {
  const facts = {
    Done: bytes(doneBytes),
    Left: bytes(leftBytes),
    Rate: bytesS ? `${bytes(bytesS)}/s` : "–",
    "Time to go": bytesS ? duration(leftBytes / bytesS) : "–",
  };
  return html`
    <div class="progress">
      <${Meter} label=${label} value=${doneBytes} max=${doneBytes + leftBytes} /><${Facts} of=${facts} />
    </div>`;
}

export function Job({ job, bytes_s }) {
  const disks = job.disks.length ? `${job.disks.length > 1 ? "disks" : "disk"} ${job.disks.join(", ")}` : "";
  const isRemoval = job.kind === "remove"; // `found` has the name of its node, and it counts no bytes
  const subject = isRemoval && +job.cursor_index ? job.found[0] : `${disks}${job.path}`;
  const name = `${job.deep ? "Deep scrub" : NAMES[job.kind]} ${subject}`.trim();
  const runs = job.state === "running";
  const isAutomatic = job.kind === "compare"; // it cannot be cancelled, and counts no bytes
  const cancel = () => act(api.delete(`/jobs/${job.kind}`, { disks: job.disks, path: job.path }), "The job is cancelled.");
  return html`
    <div class="job" role="group" aria-label=${name}>
      <div class="row">
        <h3>${name}</h3>
        <${Badge} tone=${{ running: "info", done: "good" }[job.state]}>${job.state}<//>
        ${runs
          ? !isAutomatic && html`<${Button} needs="operate" kind="small last" label="Cancel ${name}" onClick=${cancel}>Cancel<//>`
          : html`<small class="last">${!isRemoval && `${bytes(job.done_bytes)}, `}ended ${ago(job.ended_ns)}</small>`}
      </div>
      ${runs && !isAutomatic && !isRemoval && html`<${Progress} label=${name} doneBytes=${+job.done_bytes} leftBytes=${+job.left_bytes} bytesS=${+bytes_s} />`}
      ${runs && job.problem && html`<${Notice} tone="warn" text="The job waits: ${job.problem}" />`}
      ${!isRemoval && job.found.map((text) => html`<${Notice} tone="warn" text=${text} />`)}
    </div>`;
}

/** How fast a counter has grown lately, in units a second. */
function useRate(value) {
  const samples = useRef([]);
  const nowMs = performance.now();
  samples.current = [...samples.current.filter(([ms, old]) => ms > nowMs - RATE_WINDOW_MS && old <= value), [nowMs, value]];
  const [firstMs, first] = samples.current[0];
  return nowMs - firstMs > 1e3 ? ((value - first) * 1e3) / (nowMs - firstMs) : 0;
}

function Rebuilding({ repair }) {
  const done = +repair.rebuilt_bytes;
  return html`<${Progress} label="Repair" doneBytes=${done} leftBytes=${+repair.waiting_bytes} bytesS=${useRate(done)} />`;
}

function Repair({ repair, status }) {
  const idle = !+status.missing_chunk_count && !+repair.waiting_stripes && !repair.stuck_reason;
  const columns = {
    Policy: (each) => policyText(each.policy),
    Stripes: (each) => number(each.stripe_count),
    "Survive no further loss": (each) => number(each.stripes_one_loss_from_loss),
    "Cannot be read": (each) => number(each.stripes_lost),
  };
  return html`
    <${Card} title="Repair" actions=${html`<${RepairNow} repair=${repair} />`}
      hint="${counted(repair.rebuilt_stripes, "stripe")} rebuilt since ${status.master} is master.">
      ${idle && html`<${Notice} tone="good" text="No chunk is missing." />`}
      ${repair.pending.map(({ disk, starts_in_s }) =>
        html`<${Notice} tone="warn" text="Disk ${disk} is offline; rebuilding starts in ${duration(starts_in_s)}." />`)}
      ${repair.stuck_reason && html`<${Notice} tone="bad" text=${repair.stuck_reason} remedy="Bring disks back, or add some." />`}
      ${repair.waiting_stripes > 0 && html`<${Rebuilding} repair=${repair} />`}
      ${status.policies.length > 0 && html`<${Table} label="Stripes by policy" rows=${status.policies} columns=${columns} />`}
    <//>`;
}

/** Run fsck, and call `update` with the progress and the findings so far. */
async function runFsck(body, signal, update) {
  const response = await request("POST", "/fsck", { body, signal });
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let [rest, state] = ["", { findings: [], count: 0 }];
  while (!state.end) {
    const { value } = await reader.read().catch(() => ({}));
    if (value === undefined) throw new Problem({ detail: "the check was cut off", remedy: "start it again" });
    const lines = (rest + value).split("\n");
    rest = lines.pop();
    for (const { problem, kind, checked, total, end } of lines.map((line) => JSON.parse(line))) {
      if (problem && kind !== "adopted" && state.count++ < FINDINGS_MAX) state.findings.push(problem);
      state = problem ? { ...state, end } : { ...state, checked, total, end };
    }
    update(state);
  }
}

function Fsck({ options }) {
  const [{ checked = 0, total, end, count, findings = [] }, setState] = useState({});
  const [problem, setProblem] = useState();
  useEffect(() => {
    const stop = new AbortController();
    runFsck(options, stop.signal, setState).catch(setProblem);
    return () => stop.abort();
  }, []);
  const result = count
    ? { tone: "bad", text: `${counted(count, "problem")} found.`, remedy: "Bring offline disks back, let repair end, and check again." }
    : { tone: "good", text: `Clean: ${counted(checked, "chunk")} checked.` };
  return html`
    <${Failure} problem=${problem} />
    ${end ? html`<${Notice} role="status" ...${result} />` : html`<${Meter} label="Checked chunks" value=${checked} max=${total} />`}
    ${count > 0 && html`<pre tabindex="0">${findings.join("\n")}${count > FINDINGS_MAX && "\n…"}</pre>`}`;
}

const DEEP = { type: "checkbox", label: "Read every byte", hint: "This finds rot, too, and takes much longer." };

const check = () => ask("Check the file system", {
  text: "The check compares the metadata with the disks, as `wormfs fsck`. Keep this page open meanwhile.",
  fields: { verify_data: DEEP },
  verb: "Check",
  run: async (options) => show("Result of the check", () => html`<${Fsck} options=${options} />`, "wide"),
});

const scrub = () => ask("Scrub", {
  text: "A scrub finds damaged chunks and rebuilds them, in the background.",
  fields: { path: { label: "Folder or file", value: "/" }, deep: DEEP },
  verb: "Start",
  run: (values) => api.post("/jobs/scrub", values).then(() => "The scrub has begun."),
});

const rebalance = () => ask("Rebalance", {
  text: "Chunks spread over all servers, and disks fill evenly. The work of users comes first.",
  verb: "Start",
  run: () => api.post("/jobs/rebalance").then(() => "The rebalance has begun."),
});

const compare = () => ask("Compare the copies", {
  text: "Each server with a copy of the metadata computes its digest. Large metadata takes minutes.",
  verb: "Compare",
  async run() {
    const bad = (await api.post("/metadata/verify")).replicas.filter((each) => each.differs || each.problem);
    if (!bad.length) return "All copies of the metadata are equal.";
    const detail = bad.map((each) => `${each.name}: ${each.problem || "its copy differs"}`).join("; ");
    throw new Problem({ detail, remedy: "start nodes that are down; `wormfs metadata verify` says more" });
  },
});

export function Integrity({ state: { status, repair, jobs } }) {
  if (!status.master) {
    return html`<${Page} title="Integrity">${status.problems.map((each) => html`<${Notice} tone="bad" ...${each} />`)}<//>`;
  }
  const starts = html`
    <${Button} needs="operate" onClick=${rebalance}>Rebalance<//><${Button} needs="operate" onClick=${scrub}>Scrub<//>`;
  const backup = +status.backup_ns ? `The last backup was made ${ago(status.backup_ns)}.` : "There is no backup yet.";
  return html`
    <${Page} title="Integrity">
      <${Repair} repair=${repair} status=${status} />
      <${Card} title="Jobs" hint="Jobs go on after a restart, and after a change of master." actions=${starts}>
        ${jobs.toReversed().map((report) => html`<${Job} key=${report.job.number} ...${report} />`)}
        ${!jobs.length && html`<${Empty}>No job has run yet.<//>`}
      <//>
      <${Card} title="Metadata" hint="Names and places of all files. ${backup}">
        ${status.backup_stale && html`<${Notice} tone="warn" text="The last backup is stale: ${status.backup_stale}." />`}
        <div class="row">
          <${Button} needs="administer" icon="download" href=${urlOf("/metadata/backup")} download="">Download a backup<//>
          <${Button} needs="operate" onClick=${check}>Check the file system<//>
          <${Button} onClick=${compare}>Compare the copies<//>
        </div>
      <//>
    <//>`;
}
