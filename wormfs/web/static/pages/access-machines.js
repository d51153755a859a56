// Machines that have joined, and tokens with which others can join.
import { api, useGet, useLoaded } from "../core/api.js";
import { date, isPast } from "../core/format.js";
import { live } from "../core/live.js";
import { html } from "../core/view.js";
import { ask, showToCopy } from "../ui/dialogs.js";
import { Badge } from "../ui/parts.js";
import { changeRights, filesText, ListCard, ONE_SHARE, READ_ONLY, Remove, RowButton, VALID } from "./access-parts.js";

const KINDS = { node: "a server", client: "a client", host: "a hosted node" };
const USUAL_RIGHTS = { role: "viewer", all_files: true, shares: [], revoked_s: 0 }; // as access.proto says

function joinCommand(kind, token) {
  const addresses = live.value.nodes.filter((node) => node.online && !node.owner).slice(0, 3).map((node) => node.addresses.at(-1));
  if (kind === "host") return `wormfs-node --disk /srv/wormfs --join ${addresses},${token}`;
  if (kind === "node") return `wormfs join ${token} --disks /srv/wormfs/disk-*`;
  return `wormfs mount /mnt/wormfs --hard --cluster ${addresses} --join ${token}`;
}

/** `kind`: node, client or host. */
export function createToken(kind) {
  const { 31536000: _year, ...options } = VALID.options;
  const limits = kind === "client" ? { share: ONE_SHARE, read_only: READ_ONLY } : {};
  const owner = kind === "host" ? { owner: { label: "Owner", hint: "The user who earns the credits." } } : {};
  ask(`Add ${KINDS[kind]}`, {
    text: "A join token lets one machine into the cluster.",
    fields: { ...owner, valid_s: { ...VALID, options, value: 86400 }, ...limits },
    verb: "Create the token",
    async run(values) {
      const { text } = await api.post("/tokens", { kind, ...values });
      showToCopy("Join token", "Run this on the new machine. Nobody can see the token again.", joinCommand(kind, text));
    },
  });
}

function tokenState(token) {
  if (token.used_by) return `used by ${token.used_by}`;
  return token.revoked ? "revoked" : isPast(token.until_ns) ? "expired" : "unused";
}

async function loadMachines() {
  const [{ certificates }, { rights }] = await Promise.all([api.get("/identities"), api.get("/rights")]);
  return certificates.map((each) => ({
    ...USUAL_RIGHTS,
    ...rights.find(({ identity }) => identity === each.identity),
    ...each,
    isHosted: each.identity.startsWith("host/"),
    isServer: each.identity.startsWith("node/"),
  }));
}

const MACHINES = {
  Identity: (each) => html`<b>${each.identity}</b> ${each.revoked_s > 0 && html`<${Badge} tone="bad">revoked<//>`}`,
  Role: (each) => (each.isServer ? "server" : each.isHosted ? "hosted node" : each.role),
  Files: (each) => (each.isHosted ? "none" : filesText(each)),
  "Certificate ends": (each) => date(each.until_ns),
};
const TOKENS = {
  Number: (token) => html`<code>${token.number}</code>`,
  For: (token) => KINDS[token.kind],
  State: (token) => html`<${Badge} tone=${tokenState(token) === "unused" ? "good" : ""}>${tokenState(token)}<//>`,
  "Good until": (token) => date(token.until_ns),
};

function machineActions(machine) {
  const { identity, isServer } = machine;
  const rotate = isServer ? " A server has the key of the CA: run `wormfs security rotate`, too." : "";
  return !+machine.revoked_s && html`
    ${!isServer && !machine.isHosted && html`<${RowButton} verb="Rights" of="of ${identity}" onClick=${() => changeRights(machine)} />`}
    <${Remove} verb="Revoke" of=${identity} path="/identities/${identity}"
      text="Its connections end at once, and the data that it has not flushed is lost.${rotate}" />`;
}

export const Machines = () => html`
  <${ListCard} title="Machines" hint="Certificates renew themselves." loaded=${useLoaded(loadMachines, "machines")}
    rows=${(machines) => machines} columns=${MACHINES} actions=${machineActions} empty="No machine has joined with a token." />
  <${ListCard} title="Join tokens" add=${["Add a client", () => createToken("client")]} loaded=${useGet("/tokens")}
    rows=${(data) => data.tokens} columns=${TOKENS} empty="There are no tokens."
    actions=${(token) => tokenState(token) === "unused" && html`
      <${Remove} verb="Revoke" of="token ${token.number}" path="/tokens/${token.number}" text="Nobody can join with it." />`} />`;
