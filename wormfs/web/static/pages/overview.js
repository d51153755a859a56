// Is the data safe, what may still fail, what is to do, and how long does the space last?
import { ago, bytes, counted, duration, number, policyText } from "../core/format.js";
import { html } from "../core/view.js";
import { Icon } from "../ui/icon.js";
import { Button, Card, Facts, Figure, Notice, Page, Sentence, SpaceMeter } from "../ui/parts.js";
import { Job, RepairNow } from "./integrity.js";
import { serversOf } from "./nodes.js";

/** The state in one word and one line. Old data never counts as good news. */
export function verdictOf({ status, lost, problem }) {
  const verdict = (tone, word, title) => ({ tone, word, title });
  if (lost || problem) return verdict("info", "unknown", "The state of the cluster is not known");
  if (!status.master) return verdict("bad", "no master", "The cluster has no master");
  if (+status.stripes_lost) return verdict("bad", "failed", "Some files cannot be read");
  if (status.health === "failed") return verdict("bad", "failed", "The cluster needs your help now");
  if (status.health === "degraded") return verdict("warn", "degraded", "Your data is there, but less safe");
  if (!status.survival.disks) return verdict("warn", "healthy", "All works, but one failure could lose data");
  if (!status.survival.servers) return verdict("good", "healthy", "Your data is safe from disk failures");
  return verdict("good", "healthy", "Your data is safe");
}

function Verdict({ state }) {
  const { tone, title } = verdictOf(state);
  let text = `The cluster survives ${state.status.survives}.`;
  if (state.status.trial) text += ` This is a trial: ${state.status.trial}.`;
  if (!state.status.master) text = "Nobody can read or write files until a master is back.";
  if (tone === "info") text = "The figures below are the last ones that this page got.";
  return html`
    <section class="verdict ${tone}" aria-label="Safety" aria-live="polite">
      <${Icon} name=${tone} />
      <div><h2>${title}</h2><p><${Sentence} text=${text} /></p></div>
    </section>`;
}

function Figures({ status, nodes, disks }) {
  const online = nodes.filter((node) => node.online).length;
  const usable = disks.filter((disk) => disk.state === "online").length;
  const spare = (count) => (count ? `any ${count} may fail` : "some must not fail");
  const encrypted = status.encrypted_room_bytes ? `; ${bytes(status.encrypted_room_bytes)} in encrypted shares` : "";
  return html`
    <div class="figures">
      <${Figure} name="Servers online" value="${online} of ${nodes.length}">${spare(status.survival.servers)}<//>
      <${Figure} name="Disks online" value="${usable} of ${disks.length}">${spare(status.survival.disks)}<//>
      <${Figure} name="Free space" value=${bytes(status.room_bytes)}>
        with policy ${policyText(status.map.policy)}${encrypted}
      <//>
      <${Figure} name="Files and folders" value=${number(status.inode_count)}>
        ${counted(status.session_count, "client")} connected
      <//>
    </div>`;
}

function Space({ status }) {
  const growth = +status.growth_bytes_per_day;
  const facts = {
    Used: `${bytes(status.total_bytes - status.free_bytes)} of ${bytes(status.total_bytes)}`,
    Free: bytes(status.free_bytes),
    Growth: growth ? `${growth < 0 ? "−" : ""}${bytes(Math.abs(growth))} a day` : "none seen yet",
    "Runs out": +status.full_in_s ? `in about ${duration(status.full_in_s)}` : "no forecast without growth",
  };
  return html`
    <${Card} title="Space on disks">
      <${SpaceMeter} of=${status} label="Used space" /><${Facts} of=${facts} />
    <//>`;
}

function Metadata({ status }) {
  const current = status.replicas.filter((replica) => replica.online && !replica.lags).length;
  const made = ago(status.backup_ns);
  const backup = status.backup_stale ? html`${made}, <a href="#/integrity">stale: make a new one</a>` : made;
  const facts = {
    Master: status.master,
    Engine: status.engine,
    Copies: status.replicas.length
      ? `${current} of ${status.replicas.length} up to date`
      : `${status.metadata_disks.length} (${status.metadata_copies_wanted} needed)`,
    "Last backup": +status.backup_ns ? backup : html`<a href="#/integrity">none yet: make one</a>`,
  };
  const fast = status.metadata_places.filter((place) => place.is_fast).length;
  if (fast) facts["On fast disks"] = `${fast} of ${status.metadata_places.length}`;
  if (status.waiting_features.length) facts.Upgrade = html`waits for <code>wormfs upgrade finalize</code>`;
  return html`<${Card} title="Metadata"><${Facts} of=${facts} /><//>`;
}

const Servers = ({ state }) => html`
  <${Card} title="Servers" actions=${html`<${Button} href="#/nodes">Open the map<//>`}>
    <ul class="chips">
      ${serversOf(state).map((server) => html`
        <li class=${server.tone}>
          <${Icon} name=${server.tone} /><b>${server.name}</b><span class="muted">${server.word}</span>
        </li>`)}
    </ul>
  <//>`;

export function Overview({ state }) {
  const { status, jobs, repair } = state;
  const toneOf = (problem) => ({ note: "info", warning: "warn" })[problem.severity] ?? "bad";
  const running = jobs.filter((report) => report.job.state === "running");
  return html`
    <${Page} title="Overview">
      <${Verdict} state=${state} />
      ${status.problems.length > 0 && html`
        <${Card} title=${status.health === "healthy" ? "Good to know" : "What is wrong"}
          actions=${html`<${RepairNow} repair=${repair} />`}>
          ${status.problems.map((problem) => html`<${Notice} tone=${toneOf(problem)} ...${problem} />`)}
        <//>`}
      ${status.master && html`
        <${Figures} ...${state} />
        <div class="columns"><${Space} status=${status} /><${Metadata} status=${status} /></div>`}
      <${Servers} state=${state} />
      ${running.length > 0 && html`
        <${Card} title="Work in the background">${running.map((report) => html`<${Job} ...${report} />`)}<//>`}
    <//>`;
}
