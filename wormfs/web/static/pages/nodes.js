// The map of servers and disks, and where a failure would hurt.
import { api, may, session } from "../core/api.js";
import { byName, bytes, date, duration } from "../core/format.js";
import { live } from "../core/live.js";
import { html } from "../core/view.js";
import { ask, show } from "../ui/dialogs.js";
import { Icon } from "../ui/icon.js";
import { Badge, Button, Card, Facts, Notice, Page, SpaceMeter, Table } from "../ui/parts.js";
import { createToken } from "./access-machines.js";
import { showChunks } from "./file-details.js";
import { RepairNow } from "./integrity.js";
import { diskActions, serverActions } from "./node-actions.js";
import { MaintenanceButton } from "./node-maintenance.js";

/** The nodes by name, each with its disks. Both get a `tone`, a `word`, and `hurts`: what their loss does. */
export function serversOf({ status, nodes, disks, jobs, lost, problem }) {
  const known = status.master && !lost && !problem;
  const drains = jobs.map(({ job }) => job).filter((job) => job.kind === "drain" && job.state !== "cancelled");
  const removals = jobs.map(({ job }) => job).filter((job) => job.kind === "remove" && job.state === "running");
  const judged = (online, node, disk) => {
    const hurts = status.weak_points.find((point) => point.node === node && point.disk === disk)?.text;
    if (!known) return { tone: "info", word: online ? "was online" : "was offline" };
    if (!online) return { tone: "bad", word: "offline" };
    return hurts ? { tone: "warn", word: "must not fail", hurts } : { tone: "good", word: "online" };
  };
  const diskOf = (disk) => {
    const drain = drains.find((job) => job.disks.includes(disk.number));
    const found = { ...disk, drain, ...judged(disk.state === "online", disk.node, disk.number) };
    if (!drain || found.tone !== "good") return found;
    return { ...found, tone: "info", word: drain.state === "done" ? "drained" : "draining" };
  };
  return nodes.toSorted((a, b) => byName(a.name, b.name)).map((node) => ({
    ...node,
    ...judged(node.online, node.number, 0),
    ...(node.suspected && known ? { tone: "warn", word: "silent" } : {}),
    known,
    removal: removals.find((job) => +job.cursor_index === node.number),
    maintenance: status.maintenance.find((each) => each.node === node.name),
    address: node.addresses.find((address) => !address.startsWith("unix:"))?.split("@").at(-1),
    disks: disks.filter((disk) => disk.node === node.number).map(diskOf),
  }));
}

function driveFacts(disk, health) {
  const { device, kind, model, serial, smart_failure, smart_problem, pending_sectors } = health?.history ?? {};
  const passed = `passed${pending_sectors > 0 ? `, but ${pending_sectors} sectors cannot be read` : ""}`;
  return {
    Device: device ? html`<code>${device}</code> ${[model, kind.toUpperCase()].filter(Boolean).join(", ")}` : false,
    "Find the device": !device && html`<code>findmnt --target ${disk.path}</code>`,
    "Serial number": serial || "unknown",
    SMART: health ? (smart_failure ? `failing: ${smart_failure}` : smart_problem ? `unknown: ${smart_problem}` : passed) : "unknown",
    Health: health && [health.grade, ...health.reasons].join("; "),
  };
}

function DiskDetails({ server, disk, close }) {
  const pending = live.value.repair?.pending.find((each) => each.disk === disk.number);
  const health = live.value.status.disk_health.find((each) => each.history.disk === disk.number);
  const actions = diskActions(disk, server, serversOf(live.value));
  const isEmpty = disk.state === "online" && disk.drain?.state === "done" && !server.removal;
  const facts = {
    State: html`<${Badge} tone=${disk.tone}>${disk.word}<//>`,
    Server: `${server.name} (${server.address})`,
    Folder: html`<code>${disk.path}</code>`,
    Class: disk.disk_class || false,
    ...driveFacts(disk, health),
    Free: `${bytes(disk.free_bytes)} of ${bytes(disk.total_bytes)}`,
    "If it failed now": disk.hurts,
    "Rebuilding starts": pending && `in ${duration(pending.starts_in_s)}`,
  };
  return html`
    ${disk.problem && html`<${Notice} tone="bad" text=${disk.problem} remedy="Bring the disk back, or replace it." />`}
    ${isEmpty && html`<${Notice} tone="info" text="No file needs this disk."
      remedy="To take it out, run \`wormfs disk detach ${disk.path}\` on ${server.name}, then remove it here." />`}
    <${Facts} of=${facts} />
    <footer>
      ${actions.map(({ verb, needs, run }) => html`<${Button} needs=${needs} onClick=${() => (close(), run())}>${verb}<//>`)}
    </footer>`;
}

function Disk({ server, disk }) {
  const name = `Disk ${disk.number}`;
  const open = () => show(name, (close) => html`<${DiskDetails} server=${server} disk=${disk} close=${close} />`);
  return html`
    <button class="disk ${disk.tone}" onClick=${open}>
      <b>${name}</b>
      <${SpaceMeter} of=${disk} label="Used space" />
      <small>${disk.tone === "good" ? `${bytes(disk.free_bytes)} free` : disk.word}</small>
    </button>`;
}

function outlookOf(server) {
  if (server.removal) return `It is being removed${server.removal.problem ? `: ${server.removal.problem}` : ""}.`;
  if (server.maintenance) return `In maintenance until ${date(server.maintenance.until_ns)}.`;
  return {
    good: "May fail without harm.",
    warn: server.hurts ? `If it failed, ${server.hurts}.` : "It has missed heartbeats.",
    bad: "Start wormfs-node on this server. If it is lost for good, replace or remove it.",
    info: "Its state now is not known.",
  }[server.tone];
}

function Server({ server, servers, hasMetadata, isAwaited }) {
  const { name, disks, tone } = server;
  // The maintenance of an offline server holds back its repair, so it fits only until that has begun.
  const mayPause = server.known && !server.removal && (server.online || server.maintenance || isAwaited);
  return html`
    <section class="card server ${tone}" aria-label=${name}>
      <header>
        <div class="row">
          <h2>${name}</h2>
          ${(server.master || hasMetadata) && html`<${Badge}>${server.master ? "master" : "metadata"}<//>`}
          <${Badge} tone="${tone} last">${server.word}<//>
        </div>
        <small>${server.zone && `zone ${server.zone} · `}${server.address} · ${server.version}${server.online && ` · load ${server.load.toFixed(1)}`}</small>
      </header>
      <div class="disks">${disks.map((disk) => html`<${Disk} key=${disk.number} server=${server} disk=${disk} />`)}</div>
      <footer>
        <${Icon} name=${tone} /><small>${outlookOf(server)}</small>
        ${mayPause && html`<${MaintenanceButton} server=${server} />`}
        ${serverActions(server, servers).map(({ verb, needs, run }, index) => html`
          <${Button} needs=${needs} kind="small" id="action-${index}-of-${name}" label="${verb} ${name}" onClick=${run}>${verb}<//>`)}
      </footer>
    </section>`;
}

function Members({ members, needed }) {
  const add = () => ask("Add an etcd member", {
    text: "This makes room for the member of a new server. Then start wormfs-node there.",
    fields: { address: { label: "Address", hint: "metadata.member of its node.yaml, such as 10.0.0.4:2379" } },
    verb: "Add",
    run: (values) => api.post("/members", values).then(() => "Start wormfs-node on the new server now."),
  });
  const remove = ({ address }) => ask(`Remove the member ${address}`, {
    text: "Do this only for a server that is lost for good. The member cannot come back with its old data.",
    verb: "Remove",
    danger: true,
    run: () => api.delete(`/members/${encodeURIComponent(address)}`),
  });
  const columns = {
    Address: (member) => member.address,
    State: ({ answers, problem }) =>
      html`<${Badge} tone=${problem ? "bad" : "good"}>${answers ? problem || "healthy" : "does not answer"}<//>`,
  };
  return html`
    <${Card} title="etcd members" hint="They keep the metadata log. ${needed} of ${members.length} must be healthy."
      actions=${html`<${Button} needs="administer" icon="plus" onClick=${add}>Add a member<//>`}>
      <${Table} label="Members" rows=${members} columns=${columns} actions=${(member) =>
        html`<${Button} needs="administer" icon="trash" label="Remove ${member.address}" onClick=${() => remove(member)} />`} />
    <//>`;
}

function locate() {
  const run = async ({ path }) => showChunks(path);
  ask("Locate a file", { fields: { path: { label: "Path", hint: "Such as /photos/beach.jpg" } }, verb: "Locate", run });
}

export function Nodes({ state }) {
  const { replicas, log_members } = state.status;
  const servers = serversOf(state);
  const isAwaited = ({ disks }) => disks.some(({ number }) => state.repair?.pending.some(({ disk }) => disk === number));
  const actions = html`
    <${RepairNow} repair=${state.repair} />
    ${may("operate") && session.value.all_files && html`<${Button} onClick=${locate}>Locate a file<//>`}
    <${Button} needs="administer" icon="plus" onClick=${() => createToken("node")}>Add a server<//>`;
  return html`
    <${Page} title="Nodes and disks" actions=${actions}>
      <div class="servers">
        ${servers.map((server) => html`
          <${Server} key=${server.number} server=${server} servers=${servers} isAwaited=${isAwaited(server)}
            hasMetadata=${replicas.some(({ name }) => name === server.name)} />`)}
      </div>
      ${log_members?.members.length > 0 && html`<${Members} ...${log_members} />`}
    <//>`;
}
