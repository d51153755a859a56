// Sizes, quotas and compression of folders.
import { api, useGet } from "../core/api.js";
import { bytes, counted, number } from "../core/format.js";
import { html } from "../core/view.js";
import { ask, show } from "../ui/dialogs.js";
import { Facts, Loaded, Meter } from "../ui/parts.js";

function Used({ used, most, text, label }) {
  const part = used / most;
  return html`
    <div class="quota">
      <${Meter} value=${used} max=${most} label=${label} tone=${part >= 0.95 ? "bad" : part >= 0.75 ? "warn" : ""} />
      <small>${text} (${Math.floor(part * 100)} %)</small>
    </div>`;
}

/** A bar for each limit. `of`: the quota's name, before the figures. */
export const Quota = ({ of = "", bytes: used, bytes_max, files, files_max }) => html`
  ${bytes_max > 0 && html`
    <${Used} used=${used} most=${bytes_max} label="Used bytes" text="${of}${bytes(used)} of ${bytes(bytes_max)}" />`}
  ${files_max > 0 && html`
    <${Used} used=${files} most=${files_max} label="Used files" text="${of}${number(files)} of ${counted(files_max, "file")}" />`}`;

/** `place`: the path, share or uid, as the API wants it. `now`: its limits. */
export const changeQuota = (name, place, now = {}) => ask(`Quota of ${name}`, {
  text: "Writes that would pass a limit fail. An empty field means no limit.",
  fields: {
    bytes_max: { label: "Size", optional: true, value: exactSize(now.bytes_max), placeholder: "500GiB" },
    files_max: { label: "Files and folders", optional: true, type: "number", min: 0, value: +now.files_max || "" },
  },
  verb: "Save",
  run: ({ bytes_max, files_max }) => api.put("/quotas", { ...place, bytes_max: bytes_max || 0, files_max: files_max || 0 }),
});

/** Not rounded, so that saving the form again keeps the limit. */
function exactSize(count) {
  const power = [4, 3, 2, 1].find((each) => count % 1024 ** each === 0);
  return +count ? (power ? `${count / 1024 ** power}${" KMGT"[power]}iB` : count) : "";
}

export const changeCompression = (path, place) => ask(`Compression in ${path}`, {
  text: "It holds for new files, and for later writes of them.",
  fields: {
    compression: {
      label: "Compression",
      value: place.compression_from === path ? place.compression : "",
      options: { ...(path === "/" ? {} : { "": "As the folder above" }), zstd: "On (zstd)", off: "Off" },
    },
  },
  verb: "Save",
  run: (values) => api.patch("/settings", { path, ...values }),
});

const usageFacts = ({ file_count, data_bytes, disk_bytes, metadata_bytes, saved }) => ({
  Files: number(file_count),
  Data: bytes(data_bytes),
  "On disks, with parity": bytes(disk_bytes),
  "In the metadata": bytes(metadata_bytes),
  "Saved by compression": bytes(saved?.compression_bytes ?? 0),
  "Saved by dedup and copies": bytes(+(saved?.dedup_bytes ?? 0) + +(saved?.copies_bytes ?? 0)),
});

const Usage = ({ path }) => html`
  <${Loaded} of=${useGet("/usage", { path })}>${({ total }) => html`<${Facts} of=${usageFacts(total)} />`}<//>`;

export const showUsage = (path) => show(`Disk space of ${path}`, () => html`<${Usage} path=${path} />`);
