// The own password, API keys and sharing links. Every user has this page.
import { api, session, useGet } from "../core/api.js";
import { date } from "../core/format.js";
import { html } from "../core/view.js";
import { ask, closeDialogs, showToCopy } from "../ui/dialogs.js";
import { Button, Card, Loaded, Page, Table } from "../ui/parts.js";
import { createKey, KEYS, PASSWORD } from "./access-users.js";

const changePassword = () => ask("Change your password", {
  text: "Your other logins and your sharing links end. Your API keys go on working.",
  fields: {
    old_password: { label: "Old password", type: "password", autocomplete: "current-password" },
    password: { ...PASSWORD, label: "New password" },
  },
  verb: "Save",
  async run(values) {
    await api.put("/account/password", values);
    // The old login ends a moment before the new one begins, so the login form may be showing.
    closeDialogs();
    session.set(await api.get("/session"));
    return "The password is changed.";
  },
});

const revokeKey = (name) => ask(`Revoke ${name}`, {
  text: "The key stops working at once.",
  verb: "Revoke",
  danger: true,
  run: () => api.delete(`/account/api-keys/${name}`),
});

const endLinks = () => ask("End all your sharing links", {
  text: "Nobody can download through them any more. You can make new ones.",
  verb: "End the links",
  danger: true,
  run: () => api.delete("/account/links").then(() => "Your sharing links have ended."),
});

const revokeLink = (link) => ask(`Revoke the link to ${link.path}`, {
  text: "Nobody can start a download through it any more.",
  verb: "Revoke",
  danger: true,
  run: () => api.delete(`/account/links/${link.number}`),
});

const LINKS = {
  File: (link) => html`<b>${link.path}</b>`,
  "Made by": (link) => link.maker,
  "Good until": (link) => date(link.until_ns),
};

const linkActions = (link) => html`
  <${Button} kind="small" label="Show the link to ${link.path}"
    onClick=${() => showToCopy("Sharing link", `The link ends on ${date(link.until_ns)}.`, link.url)}>Show<//>
  <${Button} kind="small" label="Revoke the link to ${link.path}" onClick=${() => revokeLink(link)}>Revoke<//>`;

export const Account = () => html`
  <${Page} title="Account of ${session.value.name}"
    actions=${!useGet("/account/login").data?.oidc && html`<${Button} onClick=${changePassword}>Change your password<//>`}>
    <${Card} title="Your API keys" hint="A program with a key acts for you."
      actions=${html`<${Button} icon="plus" onClick=${() => createKey("/account/api-keys")}>Create an API key<//>`}>
      <${Loaded} of=${useGet("/account/api-keys")}>${({ api_keys }) => html`
        <${Table} label="Your API keys" rows=${api_keys} columns=${KEYS} empty="You have no API keys." actions=${({ name }) =>
          html`<${Button} kind="small" label="Revoke ${name}" onClick=${() => revokeKey(name)}>Revoke<//>`} />`}
      <//>
    <//>
    <${Card} title="Your sharing links" hint="Links from before WormFS 0.5 are not listed. End all links ends those, too."
      actions=${html`<${Button} onClick=${endLinks}>End all links<//>`}>
      <${Loaded} of=${useGet("/account/links")}>${({ links }) => html`
        <${Table} label="Your sharing links" rows=${links} columns=${LINKS} empty="You have no sharing links." actions=${linkActions} />`}
      <//>
    <//>
  <//>`;
