// The progress of uploads, in a corner of every page.
import { session } from "../core/api.js";
import { bytes, counted } from "../core/format.js";
import { isActive, removeUpload, retryUpload, uploads } from "../core/uploads.js";
import { html } from "../core/view.js";
import { Button, Failure, Meter } from "../ui/parts.js";

const SHOWN_MAX = 20;

function Upload({ upload }) {
  const { file, sentBytes, state, problem } = upload;
  const exists = problem?.status === 409 && !upload.overwrite;
  const retry = () => retryUpload(upload, exists || upload.overwrite);
  return html`
    <li>
      <div class="row">
        <span class="name" title=${upload.path}>${file.name}</span>
        <small>${state === "running" ? `${bytes(sentBytes)} of ${bytes(file.size)}` : state}</small>
        ${isActive(upload) && html`<${Button} icon="close" label="Cancel ${file.name}" onClick=${() => removeUpload(upload)} />`}
        ${state === "failed" && html`<${Button} kind="small" onClick=${retry}>${exists ? "Replace" : "Try again"}<//>`}
      </div>
      ${state === "running" && html`<${Meter} label=${file.name} value=${sentBytes} max=${file.size} />`}
      ${state === "running" && problem && html`<small>Trying again: ${problem.message}</small>`}
      ${state === "failed" && html`<${Failure} problem=${problem} />`}
    </li>`;
}

export function UploadList() {
  const all = uploads.use().filter((upload) => upload.user === session.value.name);
  if (!all.length) return null;
  const inState = (state) => all.filter((upload) => upload.state === state);
  const shown = ["running", "failed", "queued", "done"].flatMap(inState).slice(0, SHOWN_MAX);
  const busy = all.some(isActive);
  return html`
    <section class="card uploads" aria-label="Uploads">
      <header class="row">
        <h2 class="grow" aria-live="polite">${inState("done").length} of ${counted(all.length, "file")} uploaded</h2>
        <${Button} kind="small" onClick=${() => all.toReversed().forEach(removeUpload)}>${busy ? "Cancel all" : "Clear"}<//>
      </header>
      <ul>${shown.map((upload) => html`<${Upload} key=${upload} upload=${upload} />`)}</ul>
    </section>`;
}
