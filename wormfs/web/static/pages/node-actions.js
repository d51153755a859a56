// What can be done with a server or a disk. Only the actions that fit its state are offered.
import { api } from "../core/api.js";
import { bytes } from "../core/format.js";
import { act, ask, showToCopy } from "../ui/dialogs.js";

const DRAINING = "All chunks move to other disks, and new chunks stay away. Files can be used all the time.";

function drain(name, what) {
  const run = () => api.post("/jobs/drain", what).then(() => `Draining of ${name} has begun.`);
  ask(`Drain ${name}`, { text: DRAINING, verb: "Drain", run });
}

const useAgain = (name, what) => act(api.delete("/jobs/drain", what), `New chunks go to ${name} again.`);

const removeServer = ({ name, online }) => ask(`Remove ${name}`, {
  text: `${online ? "Its chunks move to other servers, and its node stops" : "Its chunks are rebuilt on other servers"}. Then ${name}
    leaves the cluster for good, with its disks and its etcd member. It needs a new token to join again.
    A server keeps the key of the cluster's CA: erase its system disk, or replace the CA with wormfs security rotate.`,
  verb: "Remove",
  danger: true,
  run: () => api.delete(`/nodes/${encodeURIComponent(name)}`).then(() => `The removal of ${name} has begun.`),
});

const replaceServer = ({ name }) => ask(`Replace ${name}`, {
  text: `A new server takes the place of ${name}. Nothing changes until it joins, which it can do for one day.`,
  verb: "Create the token",
  async run() {
    const { text } = await api.post("/tokens", { kind: "node", valid_s: 86400 });
    const quoted = /^[\w.-]+$/.test(name) ? name : `'${name.replaceAll("'", "'\\''")}'`;
    const hint = "Run this on the new server, with the folders where its disks are mounted. Nobody can see the token again.";
    showToCopy("Join token", hint, `wormfs join ${text} --replace ${quoted} --disks /srv/wormfs/disk-*`);
  },
});

function replaceDisk(old, choices) {
  const options = choices.map((disk) => [disk.number, `Disk ${disk.number} of ${disk.server}, ${bytes(disk.free_bytes)} free`]);
  ask(`Replace disk ${old.number}`, {
    text: "First run `wormfs disk add PATH` on the server with the new disk. The new disk takes the chunks.",
    fields: { target: { label: "New disk", options: Object.fromEntries(options), value: Math.max(...choices.map((disk) => disk.number)) } },
    verb: "Replace",
    run: ({ target }) => api.post("/jobs/drain", { disks: [old.number], target }).then(() => "Chunks are moving."),
  });
}

const removeDisk = ({ number }) => ask(`Remove disk ${number}`, {
  text: "The disk leaves the cluster for good. The cluster refuses this while a file needs the disk.",
  verb: "Remove",
  danger: true,
  run: () => api.delete(`/disks/${number}`).then(() => `Disk ${number} is removed.`),
});

/** The disks that could take chunks, each with the name of its `server`. */
const usableDisks = (servers) =>
  servers.flatMap(({ name, disks }) => disks.map((disk) => ({ ...disk, server: name })))
    .filter((disk) => disk.state === "online" && !disk.drain);

/** Each action has a `verb`, the permission that it `needs`, and `run`. `servers`: all, as `serversOf` gives them. */
export function serverActions(server, servers) {
  const { name, disks, online, known, maintenance, removal } = server;
  if (!known || maintenance || removal) return [];
  const remove = { verb: "Remove", needs: "administer", run: () => removeServer(server) };
  if (!online) return server.owner ? [remove] : [{ verb: "Replace", needs: "administer", run: () => replaceServer(server) }, remove];
  const what = { node: name };
  if (disks.length > 0 && disks.every((disk) => disk.drain)) {
    return [{ verb: "Use again", needs: "operate", run: () => useAgain(name, what) }, remove];
  }
  if (!usableDisks(servers).some((disk) => disk.server !== name)) return [];
  return disks.length ? [{ verb: "Drain", needs: "operate", run: () => drain(name, what) }] : [remove];
}

/** As `serverActions`. */
export function diskActions(disk, server, servers) {
  if (!server.known || server.removal) return [];
  const [name, what, online] = [`disk ${disk.number}`, { disks: [disk.number] }, disk.state === "online"];
  const others = usableDisks(servers).filter((other) => other.number !== disk.number);
  const movable = others.length > 0 && !disk.drain;
  return [
    !online && !server.maintenance && { verb: "Remove", run: () => removeDisk(disk) },
    movable && { verb: "Replace", run: () => replaceDisk(disk, others) },
    movable && online && { verb: "Drain", run: () => drain(name, what) },
    disk.drain && { verb: "Use again", run: () => useAgain(name, what) },
  ].filter(Boolean).map((action) => ({ ...action, needs: "operate" }));
}
