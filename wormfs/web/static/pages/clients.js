// Who is connected, who holds which lock, and who waits for whom.
import { api, reloadAll, useGet } from "../core/api.js";
import { counted, duration } from "../core/format.js";
import { html } from "../core/view.js";
import { ask } from "../ui/dialogs.js";
import { Badge, Button, Card, Loaded, Notice, Page, Table } from "../ui/parts.js";

const LATE_S = 1;
const ROWS_MAX = 500;
const TONES = { active: "good", silent: "bad", evicting: "warn" };
const wrapped = (text) => html`<span class="wraps">${text}</span>`;

function waitedFor({ blocked_locks, recall_wait_s }) {
  const locks = blocked_locks > 0 && `its locks (${counted(blocked_locks, "request")})`;
  const leases = recall_wait_s >= LATE_S && `its leases (for ${duration(recall_wait_s)})`;
  const text = [locks, leases].filter(Boolean).join(", ");
  return text ? html`<${Badge} tone="warn">${text}<//>` : "–";
}

const CLIENTS = {
  Id: (client) => client.id,
  Client: ({ name, hard }) => wrapped(hard ? `${name} (hard)` : name),
  Identity: ({ identity, address }) => [identity, address].filter(Boolean).join(" at ") || "–",
  Share: (client) => client.share || "–",
  State: ({ state }) => html`<${Badge} tone=${TONES[state]}>${state}<//>`,
  "Open files": (client) => client.open_files,
  "Others wait for": waitedFor,
};

function lockState({ state, blocked_by, waited_s }) {
  if (state === "held") return html`<${Badge}>held<//>`;
  if (state === "unknown") return html`<${Badge} tone="bad">may be held: no answer<//>`;
  const behind = blocked_by.length ? `client ${blocked_by.join(", ")}` : "earlier waiters";
  return html`<${Badge} tone="warn">waits for ${behind}<//> ${duration(waited_s)}`;
}

function lockKind({ kind, exclusive, start_bytes, end_bytes }) {
  const span = +start_bytes || end_bytes != null ? `bytes ${start_bytes} to ${end_bytes ?? "the end"}` : "whole file";
  return kind ? `${exclusive ? "write" : "read"}, ${span}` : "–";
}

const LOCKS = {
  File: ({ path, inode }) => wrapped(path || `inode ${inode}: removed, or in a snapshot`),
  State: lockState,
  Lock: lockKind,
  Client: ({ client_id, client }) => wrapped(`${client_id} ${client}`),
  Process: (lock) => lock.pid || "–",
};

const evict = ({ id, name }) => ask(`Evict client ${id}`, {
  text: `${name} loses its locks and leases within 6 seconds, and then connects anew. Its programs get an error for each file
    whose lock they lose. What they have written there but not flushed is dropped.`,
  verb: "Evict",
  danger: true,
  run: () => api.delete(`/clients/${id}`).then(() => `Client ${id} is evicted.`),
});

const evictButton = (client) =>
  html`<${Button} needs="administer" kind="small" label="Evict client ${client.id}" onClick=${() => evict(client)}>Evict<//>`;

// The lists are loaded on request only: to list locks, the master must ask the clients for them.
export function Clients() {
  const [clients, locks] = [useGet("/clients"), useGet("/locks")];
  return html`
    <${Page} title="Clients" actions=${html`<${Button} onClick=${reloadAll}>Refresh<//>`}>
      <${Card} title="Connected" hint="Mounts, programs with the Python library, and servers that act for a user."
        actions=${html`<${Button} href="#/performance/mounts">Who is busy<//>`}>
        <${Loaded} of=${clients}>${(found) => html`
          <${Table} label="Clients" rows=${found.clients} columns=${CLIENTS} figures=${["Open files"]} actions=${evictButton}
            empty="No client is connected." />`}
        <//>
      <//>
      <${Card} title="File locks">
        <${Loaded} of=${locks}>${(found) => html`
          <${Table} label="File locks" rows=${found.locks.slice(0, ROWS_MAX)} columns=${LOCKS} empty="No file is locked." />
          ${(found.truncated || found.locks.length > ROWS_MAX) && html`
            <${Notice} tone="info" text="There are more locks than these." remedy="run \`wormfs locks PATH\`" />`}`}
        <//>
      <//>
    <//>`;
}
