// Uploads in parts. They go on while other pages are open, after a lost connection, and after a new login.
import { api, noAnswer, Problem, problemOf, session, urlOf } from "./api.js";
import { joinPath, parentOf } from "./format.js";
import { Store } from "./view.js";

const AT_ONCE = 3;
const RETRY_MS = 2000;
const PASSING = [0, 401, 408, 503, 504];

/** Each has `path`, `file`, `sentBytes`, `problem`, and a `state`: queued, running, failed or done. */
export const uploads = new Store([]);
export const isActive = (upload) => upload.state === "queued" || upload.state === "running";

addEventListener("beforeunload", (event) => uploads.value.some(isActive) && event.preventDefault());

/** `files`: pairs of a path below `folder` and a File. */
export function addUploads(folder, files) {
  const common = { folder, user: session.value.name, sentBytes: 0, state: "queued", overwrite: false };
  const added = files.map(([name, file]) => ({ ...common, path: joinPath(folder, name), file }));
  uploads.set([...uploads.value, ...added]);
  startMore();
}

export function retryUpload(upload, overwrite) {
  change(upload, { state: "queued", problem: null, overwrite });
  startMore();
}

export function removeUpload(upload) {
  upload.cancelled = true;
  upload.request?.abort();
  uploads.set(uploads.value.filter((other) => other !== upload));
  startMore();
}

/** The files of a drop, as `addUploads` takes them, with all files in dropped folders. */
export async function droppedFiles(transfer) {
  const entries = [...transfer.items].map((item) => item.webkitGetAsEntry()).filter(Boolean);
  if (!entries.length) return [...transfer.files].map((file) => [file.name, file]);
  const files = [];
  for (const entry of entries) {
    if (entry.isFile) {
      files.push([entry.fullPath.slice(1), await new Promise((...ends) => entry.file(...ends))]);
      continue;
    }
    const reader = entry.createReader();
    const more = () => new Promise((...ends) => reader.readEntries(...ends));
    for (let batch = await more(); batch.length; batch = await more()) entries.push(...batch);
  }
  return files;
}

function change(upload, values) {
  Object.assign(upload, values);
  uploads.set(uploads.value);
}

function startMore() {
  const inState = (state) => uploads.value.filter((upload) => upload.state === state);
  for (const upload of inState("queued").slice(0, AT_ONCE - inState("running").length)) run(upload);
}

async function run(upload) {
  change(upload, { state: "running" });
  while (upload.state === "running" && !upload.cancelled) {
    try {
      if (session.value.name !== upload.user) {
        throw new Problem({ detail: "the login has ended", remedy: `log in as ${upload.user}` });
      }
      await transfer(upload);
      change(upload, { state: "done", problem: null });
    } catch (problem) {
      change(upload, { problem, state: PASSING.includes(problem.status) ? "running" : "failed" });
      if (isActive(upload) && !upload.cancelled) await new Promise((wake) => setTimeout(wake, RETRY_MS));
    }
  }
  // If this fails, the folder lists the upload as unfinished, with a button to discard it.
  if (upload.cancelled && upload.id) await api.delete(`/uploads/${upload.id}`).catch(() => {});
  startMore();
}

const digestOf = async (data) => new Uint8Array(await crypto.subtle.digest("SHA-256", data));
const hex = (data) => [...data].map((byte) => byte.toString(16).padStart(2, "0")).join("");

async function transfer(upload) {
  const { id, part_count, part_size_bytes } = await begin(upload);
  upload.id = id;
  const digests = new Uint8Array(32 * part_count);
  let known = { next_part: "0" };
  for (let number = 0; number < part_count; number++) {
    if (known.next_part === String(number)) known = await api.get(`/uploads/${id}`, { first_part: number });
    const start = number * part_size_bytes;
    const part = await upload.file.slice(start, start + part_size_bytes).arrayBuffer();
    const digest = await digestOf(part);
    const sha256 = hex(digest);
    digests.set(digest, 32 * number);
    if (upload.cancelled) return;
    const url = urlOf(`/uploads/${id}/parts/${number}`, { sha256 });
    if (known.parts[number] !== sha256) await sendPart(upload, url, part, start);
    change(upload, { sentBytes: start + part.byteLength, problem: null });
  }
  if (upload.cancelled) return;
  // Another tab may have sent parts of another file with this path and size.
  await api.post(`/uploads/${id}/complete?parts_sha256=${hex(await digestOf(digests))}`);
  upload.id = null;
}

/** An unfinished upload of this file, or else a new one. The digests show which parts are the same. */
async function begin({ folder, path, file, overwrite }) {
  if (parentOf(path) !== folder) await api.post("/files/mkdir", { path: parentOf(path), parents: true });
  const wanted = { path, size_bytes: String(file.size), overwrite };
  const unfinished = await api.get("/uploads", { path: parentOf(path) });
  const same = unfinished.find((other) => Object.keys(wanted).every((key) => other[key] === wanted[key]));
  return same ?? api.post("/uploads", wanted);
}

/** With XMLHttpRequest, because fetch reports no progress. */
function sendPart(upload, url, part, startBytes) {
  return new Promise((resolve, reject) => {
    const sent = (upload.request = new XMLHttpRequest());
    sent.upload.onprogress = (event) => change(upload, { sentBytes: startBytes + event.loaded });
    sent.onload = () => (sent.status === 204 ? resolve() : reject(problemOf(sent.status, sent.responseText)));
    sent.onerror = sent.onabort = () => reject(noAnswer());
    sent.open("PUT", url);
    sent.send(new Blob([part]));
  });
}
