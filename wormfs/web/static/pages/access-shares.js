// Shares, and who may use them.
import { api, session, useGet } from "../core/api.js";
import { filesLink } from "../core/format.js";
import { html } from "../core/view.js";
import { ask } from "../ui/dialogs.js";
import { Badge } from "../ui/parts.js";
import { ListCard, READ_ONLY, Remove, RowButton } from "./access-parts.js";
import { changeQuota, Quota } from "./file-space.js";

export function createShare(path = "") {
  ask("Create a share", {
    text: "A machine or a user can get a share, and nothing else.",
    fields: {
      name: { label: "Name", value: path.split("/").at(-1) },
      path: { label: "Folder", value: path, placeholder: "/photos" },
      encrypted: {
        label: "Encrypt the files",
        type: "checkbox",
        hint: "The folder must be empty. Afterwards keep the output of “wormfs keys print” in a safe.",
      },
    },
    verb: "Create",
    run: (values) => api.post("/shares", values).then(() => `The share ${values.name} is made.`),
  });
}

function grant({ name }) {
  ask(`Grant ${name}`, {
    fields: {
      identity: { label: "Machine or user", hint: "Such as client/laptop or user/anna" },
      read_only: READ_ONLY,
      manage: { label: "May configure the bucket", type: "checkbox", hint: "Its S3 policy, versioning, lifecycle rules and so on." },
      only: { label: "Take away access to all other files", type: "checkbox" },
    },
    verb: "Grant",
    run: ({ only, ...user }) => api.post(`/shares/${name}/grants`, { user, only }),
  });
}

function rename({ name }) {
  ask(`Rename ${name}`, {
    text: "Grants, keys, snapshots and mounts stay. S3 clients must use the new name.",
    fields: { new_name: { label: "New name", value: name } },
    verb: "Rename",
    run: (values) => api.post(`/shares/${name}/rename`, values).then(() => `${name} is called ${values.new_name} now.`),
  });
}

const usedOf = (quota) => html`<${Quota} ...${quota} bytes=${quota.used_bytes} files=${quota.used_files} />`;
const nameOf = ({ path, uid }) => path || `user ${uid}`;
const QUOTAS = { "Folder or user": nameOf, Used: usedOf };
const SHARES = {
  Name: (share) => html`<b>${share.name}</b>`,
  Folder: ({ path }) => (session.value.all_files ? html`<a href=${filesLink(path)}>${path}</a>` : path),
  Quota: ({ quota }) => (quota ? usedOf(quota) : "none"),
  Encrypted: (share) => (share.encrypted ? "yes" : "no"),
  State: ({ problem, unmarked_directories: left }) =>
    html`<${Badge} tone=${left ? "warn" : "good"}>${problem || (left ? "being prepared" : "ready")}<//>`,
};
const GRANTS = {
  "Machine or user": (each) => each.identity,
  Share: (each) => each.name,
  Access: (each) => (each.read_only ? "read only" : `read and write${each.manage ? ", configure" : ""}`),
};

export function Shares() {
  const loaded = useGet("/shares");
  const quotas = useGet("/quotas");
  const withQuotas = ({ shares }) =>
    shares.map((share) => ({ ...share, quota: quotas.data?.quotas.find((quota) => quota.share === share.name) }));
  const grants = ({ shares }) => shares.flatMap(({ name, users }) => users.map((user) => ({ name, ...user })));
  return html`
    <${ListCard} title="Shares" hint="Folders that machines and users can get one by one."
      add=${["Create a share", createShare]} loaded=${loaded} rows=${withQuotas} columns=${SHARES}
      empty="No folder is a share yet." actions=${(share) => html`
        <${RowButton} verb="Grant" of=${share.name} onClick=${() => grant(share)} />
        <${RowButton} verb="Quota" of="of ${share.name}" onClick=${() => changeQuota(share.name, { share: share.name }, share.quota)} />
        <${RowButton} verb="Rename" of=${share.name} onClick=${() => rename(share)} />
        <${Remove} of=${share.name} path="/shares/${share.name}" text="All grants end. The folder and its files stay." />`} />
    <${ListCard} title="Grants" hint="Who may use all files needs no grant." loaded=${loaded} rows=${grants}
      columns=${GRANTS} empty="Nobody has got a share." actions=${({ name, identity }) => html`
        <${Remove} verb="Revoke" of="${name} from ${identity}" path="/shares/${name}/grants/${identity}"
          text="The access ends at once, also for open files." />`} />
    <${ListCard} title="Other quotas" hint="Set the quota of a folder on the page Files." loaded=${quotas} columns=${QUOTAS}
      rows=${(data) => data.quotas.filter((quota) => !quota.share)} empty="No other folder, and no user, has a quota."
      actions=${(quota) => html`
        <${RowButton} verb="Change" of="the quota of ${nameOf(quota)}"
          onClick=${() => changeQuota(nameOf(quota), quota.path ? { path: quota.path } : { uid: quota.uid }, quota)} />`} />`;
}
