// One file: preview, attributes, locks and chunks.
import { may, request, session, urlOf, useGet, useLoaded } from "../core/api.js";
import { bytes, date, number, policyText } from "../core/format.js";
import { html, useState } from "../core/view.js";
import { show } from "../ui/dialogs.js";
import { Badge, Button, Empty, Facts, Loaded, Table } from "../ui/parts.js";
import { makeLink } from "./file-actions.js";
import { isFrozen, restore, showVersions } from "./file-history.js";

const TEXT_BYTES = 65536;
const PICTURE_MAX_BYTES = 50 << 20;
const STRIPES = 50;

export const isPicture = (name) => /\.(avif|bmp|gif|jpe?g|png|webp)$/i.test(name);
export const showFile = (path, name) => show(name, () => html`<${File} path=${path} />`, "wide");
export const showChunks = (path) => show(`Chunks of ${path}`, () => html`<${Chunks} path=${path} />`, "wide");

const NoPreview = () => html`<${Empty}>There is no preview for this file. Download it to open it.<//>`;

function Picture({ path, name }) {
  const [failed, setFailed] = useState(false);
  const source = urlOf("/files/content", { path, inline: true });
  return failed ? html`<${NoPreview} />` : html`<img class="preview" src=${source} alt=${name} onError=${() => setFailed(true)} />`;
}

function Text({ path, size_bytes }) {
  const asked = { query: { path }, headers: { Range: `bytes=0-${TEXT_BYTES - 1}` } };
  const loaded = useLoaded(async () => (await request("GET", "/files/content", asked)).text(), path);
  const shown = (text) => html`
    <pre class="preview" tabindex="0">${text}</pre>
    ${size_bytes > TEXT_BYTES && html`<small>These are the first ${bytes(TEXT_BYTES)}.</small>`}`;
  return html`<${Loaded} of=${loaded}>${(text) => (text.includes("\0") ? html`<${NoPreview} />` : shown(text))}<//>`;
}

function lockText({ mount, identity, pid, exclusive, start_bytes, end_bytes }) {
  const range = +start_bytes || end_bytes ? `bytes ${start_bytes} to ${end_bytes ?? "the end"}` : "whole file";
  const holder = [mount, identity, pid && `process ${pid}`].filter(Boolean).join(", ");
  return html`<p>${holder} (${exclusive ? "exclusive" : "shared"}, ${range})</p>`;
}

const Locks = ({ path }) => html`
  <${Loaded} of=${useGet("/files/locks", { path })}>${({ locks }) => (locks.length ? locks.map(lockText) : "nobody")}<//>`;

function Details({ path, entry }) {
  const isFile = entry.kind === "file";
  const operates = isFile && may("operate") && session.value.all_files;
  const preview = isPicture(entry.name) && entry.size_bytes <= PICTURE_MAX_BYTES ? Picture : Text;
  const facts = {
    Size: `${bytes(entry.size_bytes)} (${number(entry.size_bytes)} bytes)`,
    Changed: date(entry.mtime_ns),
    "Owner and mode": `${entry.uid}:${entry.gid}, ${entry.mode}`,
    "Points to": entry.target,
    "Locked by": operates && html`<${Locks} path=${path} />`,
  };
  return html`
    ${isFile && entry.size_bytes > 0 && html`<${preview} path=${path} ...${entry} />`}
    <${Facts} of=${facts} />
    ${isFile && html`
      <footer>
        ${operates && html`<${Button} onClick=${() => showChunks(path)}>Locate the chunks<//>`}
        ${isFrozen(path)
          ? html`<${Button} needs="write" onClick=${() => restore(path, entry.kind)}>Restore<//>`
          : html`<${Button} icon="snapshots" onClick=${() => showVersions(path)}>Earlier versions<//>`}
        <${Button} icon="link" onClick=${() => makeLink(path)}>Share by link<//>
        <${Button} icon="download" kind="primary" href=${urlOf("/files/content", { path })} download="">Download<//>
      </footer>`}`;
}

const File = ({ path }) => html`
  <${Loaded} of=${useGet("/files/metadata", { path })}>${(entry) => html`<${Details} path=${path} entry=${entry} />`}<//>`;

const CHUNKS = {
  Stripe: ({ stripe }) => (Number(stripe.index) < 2 ** 62 ? stripe.index : "overlay"),
  Policy: ({ stripe }) => policyText(stripe),
  "Chunks: data first, then parity": ({ chunks }) => html`
    <div class="row">
      ${chunks.map(({ node, disk, path, online }) => html`
        <span title=${path}><${Badge} tone=${online ? "" : "bad"}>${node}, disk ${disk}${!online && ", offline"}<//></span>`)}
    </div>`,
};

function Chunks({ path }) {
  const [first, setFirst] = useState(0);
  const shown = ({ stripes, inline_bytes, end }) => html`
    <${Table} label="Stripes" rows=${stripes} columns=${CHUNKS} empty="There are no chunks here." />
    ${inline_bytes > 0 && html`<p>${bytes(inline_bytes)} of this file lie in the metadata.</p>`}
    <footer>
      ${first > 0 && html`<${Button} onClick=${() => setFirst(first - STRIPES)}>Previous<//>`}
      ${!end && html`<${Button} onClick=${() => setFirst(first + STRIPES)}>Next<//>`}
    </footer>`;
  return html`<${Loaded} of=${useGet("/files/chunks", { path, after_index: first, limit: STRIPES })}>${shown}<//>`;
}
