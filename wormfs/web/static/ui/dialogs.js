// Modal dialogs and short messages. The browser's <dialog> holds the focus, and closes on Escape.
import { reloadAll } from "../core/api.js";
import { html, Store, useLayoutEffect, useRef, useState } from "../core/view.js";
import { Button, Failure, Notice, Sentence } from "./parts.js";

const TOAST_MS = 5000;
const dialogs = new Store([]);
const toast = new Store(null);

/** Open a dialog. `content` gets the function that closes the dialog. */
export function show(title, content, kind = "") {
  dialogs.set([...dialogs.value, { title, content, kind }]);
}

export const closeDialogs = () => dialogs.set([]);

/** Open a dialog with a Form. `run` may return a message for the person. */
export function ask(title, form) {
  const run = (close) => async (values) => {
    const message = await form.run(values).finally(reloadAll);
    close();
    if (typeof message === "string") say(message);
  };
  show(title, (close) => html`<${Form} ...${form} run=${run(close)} cancel=${close} />`);
}

/** Do something without a question, and report the result. */
export function act(promise, message) {
  const failed = (problem) => show("That did not work", () => html`<${Failure} problem=${problem} />`);
  return promise.then(() => message && say(message), failed).finally(reloadAll);
}

function say(text) {
  const shown = { text };
  toast.set(shown);
  setTimeout(() => toast.value === shown && toast.set(null), TOAST_MS);
}

/** Show a text that the person needs elsewhere, such as a token. */
export function showToCopy(title, hint, text, kind) {
  show(title, () => html`<p><${Sentence} text=${hint} /></p><${ToCopy} text=${text} />`, kind);
}

function ToCopy({ text }) {
  const [label, setLabel] = useState("Copy");
  const copy = () =>
    navigator.clipboard.writeText(text).then(() => "Copied", () => "Select the text to copy it").then(setLabel);
  return html`
    <pre class="to-copy">${text}</pre>
    <footer><${Button} kind="primary" autofocus onClick=${copy}>${label}<//></footer>`;
}

/** `fields`: the properties of each Field, by name. `run` gets the values by the same names. */
export function Form({ text, fields = {}, verb, danger, run, cancel }) {
  const [state, setState] = useState({});
  const submit = async (event) => {
    event.preventDefault();
    if (state.busy) return;
    const valueOf = (input) => (input.type === "checkbox" ? input.checked : input.value);
    const values = Object.keys(fields).map((name) => [name, valueOf(event.target.elements[name])]);
    setState({ busy: true });
    setState(await run(Object.fromEntries(values)).then(() => ({}), (problem) => ({ problem })));
  };
  return html`
    <form onSubmit=${submit}>
      ${text && html`<p><${Sentence} text=${text} /></p>`}
      ${Object.entries(fields).map(([name, field], index) =>
        html`<${Field} name=${name} autofocus=${!index} ...${field} />`)}
      <${Failure} problem=${state.problem} />
      <footer>
        ${cancel && html`<${Button} onClick=${cancel}>Cancel<//>`}
        <${Button} type="submit" kind=${danger ? "danger" : "primary"} aria-busy=${state.busy}>${verb}<//>
      </footer>
    </form>`;
}

/** An input with its label. With `options`, texts by value, it is a list to choose from; with `rows`, a long text. */
export function Field({ label, hint, options, value, optional, ...rest }) {
  const [id] = useState(() => crypto.randomUUID());
  const common = { id, "aria-describedby": hint && `${id}-hint`, ...rest };
  const choice = ([key, text]) => html`<option value=${key} defaultSelected=${key === `${value}`}>${text}</option>`;
  let input = html`<input autocomplete="off" defaultValue=${value} required=${!optional} ...${common} />`;
  if (rest.type === "checkbox") input = html`<input defaultChecked=${value} ...${common} />`;
  if (rest.rows) input = html`<textarea spellcheck=${false} required=${!optional} ...${common} />`;
  if (options) input = html`<select ...${common}>${Object.entries(options).map(choice)}</select>`;
  return html`
    <div class="field ${rest.type === "checkbox" ? "checkbox" : ""}">
      <label for=${id}>${label}</label>${input}${hint && html`<small id="${id}-hint">${hint}</small>`}
    </div>`;
}

function Dialog({ of }) {
  const element = useRef();
  useLayoutEffect(() => element.current.showModal(), []);
  const close = () => element.current?.close();
  const closed = () => dialogs.set(dialogs.value.filter((other) => other !== of));
  return html`
    <dialog ref=${element} class=${of.kind} aria-label=${of.title} onClose=${closed}>
      <header class="row">
        <h2 class="grow">${of.title}</h2><${Button} icon="close" label="Close" onClick=${close} />
      </header>
      ${of.content(close)}
    </dialog>`;
}

export function Overlays() {
  const shown = toast.use();
  return html`
    ${dialogs.use().map((dialog) => html`<${Dialog} key=${dialog} of=${dialog} />`)}
    <div class="toast" role="status">${shown && html`<${Notice} tone="good" text=${shown.text} />`}</div>`;
}
