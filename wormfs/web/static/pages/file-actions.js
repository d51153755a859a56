// The dialogs that change files and folders.
import { api, Problem } from "../core/api.js";
import { counted, date, joinPath, policyText } from "../core/format.js";
import { ask, showToCopy } from "../ui/dialogs.js";
import { VALID } from "./access-parts.js";

const nameOf = (entries) => (entries.length === 1 ? entries[0].name : counted(entries.length, "entry", "entries"));

/** A function that runs `step` for each entry. After a failure it goes on where it stopped. */
function oneByOne(entries, step) {
  let done = 0;
  return async (values) => {
    for (; done < entries.length; done++) await step(entries[done], values);
  };
}

export const makeFolder = (folder) => ask("New folder", {
  fields: { name: { label: "Name" } },
  verb: "Create",
  run: ({ name }) => api.post("/files/mkdir", { path: joinPath(folder, name) }),
});

export const moveOne = (path) => ask("Move or rename", {
  fields: { to: { label: "New path", value: path, pattern: "/.+", hint: "The whole path, from / to the name." } },
  verb: "Move",
  run: ({ to }) => api.post("/files/move", { path, to }),
});

export const copyOne = (path, kind) => ask("Copy", {
  text: "The copy shares its data with the original, until one of them changes.",
  fields: { to: { label: "Path of the copy", value: path.replace(/(?<=[^/])(\.[^./]+)?$/, " copy$1"), pattern: "/.+" } },
  verb: "Copy",
  run: ({ to }) => api.post("/files/copy", { path, to, recursive: kind !== "file" }),
});

export const moveMany = (folder, entries) => ask(`Move ${nameOf(entries)}`, {
  fields: { to: { label: "To the folder", value: folder, pattern: "/.*" } },
  verb: "Move",
  run: oneByOne(entries, ({ name }, { to }) =>
    api.post("/files/move", { path: joinPath(folder, name), to: joinPath(to, name) })),
});

export function remove(folder, entries) {
  const hasFolders = entries.some((entry) => entry.kind === "directory");
  ask(`Delete ${nameOf(entries)}`, {
    text: `${hasFolders ? "A folder is deleted with all that is in it. " : ""}Only the trash or a snapshot can bring it back: see Deleted files.`,
    verb: "Delete",
    danger: true,
    run: oneByOne(entries, ({ name, kind }) =>
      api.delete("/files", { path: joinPath(folder, name), recursive: kind === "directory" })),
  });
}

export const makeLink = (path) => ask("Share by link", {
  text: "Whoever has the link can download this file. To end the link early, move or rename the file.",
  fields: { valid_s: { ...VALID, value: 604800 } },
  verb: "Create the link",
  async run(values) {
    const link = await api.post("/links", { path, ...values });
    const revoking = link.number ? "You can revoke it on your account's page." : "It could not be listed: only End all links revokes it.";
    showToCopy("Sharing link", `The link ends on ${date(link.until_ns)}. ${revoking}`, link.url);
  },
});

const SPANS_S = { d: 86400, h: 3600, m: 60, s: 1 };

/** Seconds as the command takes them, such as 30d; empty for none. */
function spanText(seconds) {
  const [unit, length] = Object.entries(SPANS_S).find((span) => seconds % span[1] === 0);
  return +seconds ? `${seconds / length}${unit}` : "";
}

/** The cold policy from the texts of the form; the server checks their values. */
function coldPolicy(text, after) {
  if (!text && after) throw new Problem({ detail: "cold files have a time, but no policy", remedy: "give one, such as 4+2@hdd" });
  const [k, m, disk_class = ""] = text.split(/[+@]/);
  return text ? { k, m, disk_class, after_s: after || 0 } : {};
}

/** `place`: the policy that holds in the folder now, and the folder that it is inherited from. */
export function changePolicy(path, place) {
  const inherit = { inherit: { label: "Use the policy of the folder above instead", type: "checkbox" } };
  const { cold } = place.policy;
  ask(`Policy of ${path}`, {
    text: `New files get ${policyText(place.policy)} from ${place.path}. Their data survives the loss of
      ${counted(place.disks, "disk")}, or of ${counted(place.servers, "server")}, if the metadata does: see the overview.`,
    fields: {
      k: { label: "Data chunks", type: "number", min: 1, value: place.policy.k, hint: "More of them save space." },
      m: { label: "Parity chunks", type: "number", min: 0, value: place.policy.m, hint: "So many disks may fail." },
      disk_class: { label: "Disk class", optional: true, value: place.policy.disk_class, hint: "Such as ssd or hdd. Empty: any disks." },
      cold: {
        label: "Policy for cold files",
        optional: true,
        value: +cold?.k ? policyText(cold) : "",
        pattern: "[0-9]+\\+[0-9]+(@[^@+]+)?",
        hint: "Such as 4+2@hdd. Empty: files keep their policy.",
      },
      after: {
        label: "Cold after",
        optional: true,
        value: spanText(cold?.after_s ?? 0),
        hint: "The time without a change, such as 30d. Empty: only S3's storage class makes a file cold.",
      },
      ...(place.path === path && path !== "/" ? inherit : {}),
      convert: { label: "Convert the files that are there", type: "checkbox" },
    },
    verb: "Save",
    async run({ k, m, disk_class, cold, after, inherit, convert }) {
      if (inherit) await api.delete("/policies", { path });
      else await api.put("/policies", { path, policy: { ...place.policy, k, m, disk_class, cold: coldPolicy(cold, after) } });
      if (convert) await api.post("/jobs/convert", { path });
      return convert ? "The conversion has begun: the page Integrity shows it." : "New files get this policy.";
    },
  });
}
