// Small components that all pages use. A `tone` is good, warn, bad or info.
import { may, reloadAll } from "../core/api.js";
import { html } from "../core/view.js";
import { Icon } from "./icon.js";

/** A message of the cluster: commands stand in backticks. Names such as node-1 keep their small letter. */
export function Sentence({ text }) {
  const shown = text.replace(/^(?!etcd)[a-z](?=[a-z]*[ ,])/, (letter) => letter.toUpperCase());
  return shown.split("`").map((part, index) => (index % 2 ? html`<code>${part}</code>` : part));
}

export const Notice = ({ tone, text, remedy, children, role }) => html`
  <div class="notice ${tone}" role=${role}>
    <${Icon} name=${tone} />
    <div class="grow">
      <p><${Sentence} text=${text} /></p>
      ${remedy && html`<p class="remedy"><b>What to do: </b><${Sentence} text=${remedy} /></p>`}
    </div>
    ${children}
  </div>`;

/** A Problem of the API, or an error of the browser. */
export function Failure({ problem, children }) {
  if (!problem) return null;
  const { detail = problem.message, remedy = "reload the page, and try again" } = problem;
  const text = detail.endsWith(remedy) ? detail.slice(0, -remedy.length - 2) : detail;
  return html`<${Notice} tone="bad" role="alert" text=${text} remedy=${remedy}>${children}<//>`;
}

/** Shows the result of `useLoaded`. The child is a function of the data. */
export function Loaded({ of, children }) {
  if (!of.problem) return of.data === undefined ? html`<${Empty}>Loading…<//>` : children(of.data);
  return html`<${Failure} problem=${of.problem}><${Button} onClick=${reloadAll}>Try again<//><//>`;
}

/** `needs`: a permission, without which there is no button. `label`: for screen readers and the tooltip. */
export function Button({ needs, icon, label, kind = "", children, ...rest }) {
  if (needs && !may(needs)) return null;
  // Without the key, a focused or pressed button would pass to another row when its list changes.
  // A button that changes its own label needs an id to keep the focus.
  return html`
    <${rest.href ? "a" : "button"} key=${rest.id ?? label} type=${rest.href ? undefined : "button"}
      class="button ${kind} ${children ? "" : "bare"}" aria-label=${label} title=${label} ...${rest}>
      ${icon && html`<${Icon} name=${icon} />`}${children}
    <//>`;
}

export const Page = ({ title, actions, children }) => html`
  <header class="row page-head"><h1 class="grow">${title}</h1>${actions}</header>
  ${children}`;

export const Card = ({ title, hint, actions, children }) => html`
  <section class="card" aria-label=${title}>
    <header class="row">
      <div class="grow"><h2>${title}</h2>${hint && html`<p class="muted">${hint}</p>`}</div>
      ${actions}
    </header>
    ${children}
  </section>`;

export const Figure = ({ name, value, children }) => html`
  <div class="card figure"><h2>${name}</h2><p class="value">${value}</p><p class="muted">${children}</p></div>`;

export const Brand = () => html`<span class="brand"><img src="/web/logo.svg" alt="" />WormFS</span>`;
export const Badge = ({ tone = "", children }) => html`<span class="badge ${tone}">${children}</span>`;
export const Empty = ({ children }) => html`<p class="empty">${children}</p>`;

export const Meter = ({ value, max, label, tone = "" }) =>
  html`<progress class=${tone} value=${+value} max=${+max || 1} aria-label=${label} />`;

export function SpaceMeter({ of: { total_bytes, free_bytes }, label }) {
  const free = free_bytes / total_bytes;
  const tone = free < 0.05 ? "bad" : free < 0.15 ? "warn" : "";
  return html`<${Meter} value=${total_bytes - free_bytes} max=${total_bytes} label=${label} tone=${tone} />`;
}

/** `of`: names and values. Values that are false, null or undefined are left out. */
export const Facts = ({ of }) => html`
  <dl class="facts">
    ${Object.entries(of)
      .filter(([, value]) => (value ?? false) !== false)
      .map(([name, value]) => html`<div><dt>${name}</dt><dd>${value}</dd></div>`)}
  </dl>`;

/**
 * `columns`: each heading with the function that makes its cell. `actions`: makes a row's buttons.
 * `figures`: the headings of columns with numbers.
 */
export function Table({ label, rows, columns, actions, empty, figures = [] }) {
  const kindOf = (name) => (figures.includes(name) ? "number" : undefined);
  if (!rows.length) return html`<${Empty}>${empty}<//>`;
  return html`
    <div class="scrolls" tabindex="0" role="group" aria-label=${label}>
      <table aria-label=${label}>
        <thead><tr>
          ${Object.keys(columns).map((name) => html`<th scope="col" class=${kindOf(name)}>${name}</th>`)}
          ${actions && html`<th scope="col"><span class="unseen">Actions</span></th>`}
        </tr></thead>
        <tbody>
          ${rows.map((row) => html`
            <tr>
              ${Object.entries(columns).map(([name, cell]) => html`<td class=${kindOf(name)}>${cell(row)}</td>`)}
              ${actions && html`<td class="actions">${actions(row)}</td>`}
            </tr>`)}
        </tbody>
      </table>
    </div>`;
}

/** `of`: the name of each tab, by the end of its link. */
export const Tabs = ({ page, of, current }) => html`
  <nav class="tabs" aria-label="Sections">
    ${Object.entries(of).map(([key, name]) =>
      html`<a href="#/${page}/${key}" aria-current=${key === current ? "page" : undefined}>${name}</a>`)}
  </nav>`;
