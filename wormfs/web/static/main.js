// The frame of the page: login, navigation, and the page that the address names.
import { api, hosting, loadHosting, may, NOBODY, noAnswer, reloadAll, session } from "./core/api.js";
import { connect, live } from "./core/live.js";
import { loadProvider, loadSession } from "./core/oidc.js";
import { html, render, Store, useEffect, useLayoutEffect } from "./core/view.js";
import { Access } from "./pages/access.js";
import { Account } from "./pages/account.js";
import { Alerts } from "./pages/alerts.js";
import { Clients } from "./pages/clients.js";
import { Credits } from "./pages/credits.js";
import { Files } from "./pages/files.js";
import { Integrity } from "./pages/integrity.js";
import { Login } from "./pages/login.js";
import { Mirrors } from "./pages/mirrors.js";
import { Nodes } from "./pages/nodes.js";
import { Overview, verdictOf } from "./pages/overview.js";
import { Performance } from "./pages/performance.js";
import { S3 } from "./pages/s3.js";
import { Retention } from "./pages/retention.js";
import { Snapshots } from "./pages/snapshots.js";
import { UploadList } from "./pages/upload-list.js";
import { act, closeDialogs, Overlays } from "./ui/dialogs.js";
import { Icon } from "./ui/icon.js";
import { Badge, Brand, Button, Empty, Failure, Notice } from "./ui/parts.js";

const PAGES = [
  { key: "overview", title: "Overview", needs: "view", view: Overview },
  { key: "nodes", title: "Nodes and disks", needs: "view", view: Nodes },
  { key: "clients", title: "Clients", needs: "view", view: Clients },
  { key: "files", title: "Files", needs: "read", view: Files },
  { key: "s3", title: "S3", needs: "read", orElse: "view", view: S3 },
  { key: "credits", title: "Credits", view: Credits },
  { key: "snapshots", title: "Snapshots", needs: "view", view: Snapshots },
  { key: "mirrors", title: "Mirrors", needs: "view", view: Mirrors },
  { key: "retention", title: "Retention", needs: "view", view: Retention },
  { key: "integrity", title: "Integrity", needs: "view", view: Integrity },
  { key: "performance", title: "Performance", needs: "view", view: Performance },
  { key: "access", title: "Access", needs: "view", view: Access },
  { key: "alerts", title: "Alerts", needs: "view", view: Alerts },
];
const ACCOUNT = { key: "account", title: "Account", view: Account };

function readAddress() {
  try {
    return location.hash.split("/").slice(1).filter(Boolean).map(decodeURIComponent);
  } catch {
    return []; // a mistyped address leads to the first page
  }
}

const address = new Store(readAddress());
const focusContent = () => document.querySelector("main").focus({ preventScroll: true });
addEventListener("hashchange", () => {
  closeDialogs();
  address.set(readAddress());
  scrollTo(0, 0);
  focusContent();
});
addEventListener("focus", reloadAll); // the person may come back from a terminal

function switchTheme() {
  const usual = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
  localStorage.theme = (localStorage.theme ?? usual) === "dark" ? "light" : "dark";
  document.documentElement.dataset.theme = localStorage.theme;
}

function Sidebar({ pages, current, state }) {
  const firing = state.alerts?.firing.length;
  const verdict = state.status && verdictOf(state);
  const logOut = () => act(api.delete("/session").then(() => session.set(NOBODY)));
  return html`
    <aside class="sidebar" aria-label="Cluster">
      <button class="button skip" onClick=${focusContent}>Skip to the content</button>
      <${Brand} />
      ${verdict && html`
        <p class="cluster"><b>${state.status.map.name}</b><${Badge} tone=${verdict.tone}>${verdict.word}<//></p>`}
      <nav aria-label="Pages">
        ${pages.map((page) => html`
          <a href="#/${page.key}" aria-current=${page === current ? "page" : undefined}>
            <${Icon} name=${page.key} /><span class="name">${page.title}</span>
            ${page.key === "alerts" && firing > 0 && html`<${Badge} tone="bad">${firing}<//>`}
          </a>`)}
      </nav>
      <div class="account">
        <a class="name" href="#/account" title="Your password and API keys">${session.value.name}</a>
        <${Button} icon="theme" label="Switch between dark and light" onClick=${switchTheme} />
        <${Button} icon="logout" label="Log out" onClick=${logOut} />
      </div>
    </aside>`;
}

function Content({ page, rest, state }) {
  if (!page) {
    return html`<${Notice} tone="info" text="Your user has no role and no files."
      remedy="Ask an administrator for a role or a share." />`;
  }
  if (page.needs === "view" && !state.status) return html`<${Empty}>Asking the cluster…<//>`;
  return html`<${page.view} state=${state} rest=${rest} />`;
}

function Frame() {
  useLayoutEffect(connect, [session.use()]);
  const state = live.use();
  const [key, ...rest] = address.use();
  const { enabled } = hosting.use();
  const pages = PAGES.filter((page) => (page.view === Credits ? enabled : may(page.needs) || may(page.orElse)));
  const page = [...pages, ACCOUNT].find((each) => each.key === key) ?? pages[0];
  useEffect(() => void (document.title = `${page?.title ?? "No access"} · WormFS`), [page]);
  return html`
    <${Sidebar} pages=${pages} current=${page} state=${state} />
    <main class="content" tabindex="-1">
      <${Failure} problem=${state.lost ? noAnswer() : state.problem} />
      <${Content} page=${page} rest=${page?.key === key ? rest : []} state=${state} />
    </main>
    <${UploadList} />
    <${Overlays} />`;
}

function App() {
  const { name, ended, problem } = session.use();
  return name ? html`<${Frame} />` : html`<${Login} ended=${ended} problem=${problem} />`;
}

document.documentElement.dataset.theme = localStorage.theme ?? "";
const [visitor] = await Promise.all([loadSession().catch((problem) => ({ ...NOBODY, problem })), loadHosting(), loadProvider()]);
address.set(readAddress());
session.set(visitor);
render(html`<${App} />`, document.getElementById("app"));
