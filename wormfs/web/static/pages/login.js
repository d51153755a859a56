// The first thing that a visitor sees: the login, and the registration where the cluster allows it.
import { api, hosting, session } from "../core/api.js";
import { goToProvider, provider } from "../core/oidc.js";
import { html, useLayoutEffect, useState } from "../core/view.js";
import { closeDialogs, Form } from "../ui/dialogs.js";
import { Brand, Button, Failure, Notice } from "../ui/parts.js";

const NAME = { label: "User", autocomplete: "username", autocapitalize: "none" };
const PASSWORD = { label: "Password", type: "password", autocomplete: "current-password" };
const NEW_USER = {
  name: { ...NAME, hint: "Small letters, digits, dots and hyphens." },
  password: { ...PASSWORD, autocomplete: "new-password", minlength: 8, hint: "8 characters or more." },
};

const logIn = async ({ name, password }) => session.set(await api.post("/session", { name, password }));
const register = (values) => api.post("/register", values).then(() => logIn(values));

function Hint({ registers, setRegisters }) {
  if (hosting.use().registration === "nobody") {
    return html`No user yet? On a server, run<br /><code>wormfs user add NAME --role admin --user root</code>`;
  }
  return html`
    ${registers ? "Do you have an account?" : "New here?"}${" "}
    <button class="link" onClick=${() => setRegisters(!registers)}>${registers ? "Go to the login" : "Make an account"}</button>`;
}

function ProviderLogin() {
  const { label } = provider.use();
  const [busy, setBusy] = useState(false);
  const go = () => {
    setBusy(true);
    goToProvider().finally(() => setBusy(false));
  };
  return label && html`
    <div class="provider">
      <${Button} kind="primary" disabled=${busy} aria-busy=${busy} onClick=${go}>Log in with ${label}<//>
      <p class="muted">or as a local user</p>
    </div>`;
}

export function Login({ ended, problem }) {
  const [registers, setRegisters] = useState(false);
  useLayoutEffect(() => {
    closeDialogs();
    document.title = `${registers ? "Register" : "Log in"} · WormFS`;
    document.querySelector("input").focus();
  }, [registers]);
  const invitation = hosting.use().registration === "invited" && { invitation: { label: "Invitation", autocapitalize: "none" } };
  return html`
    <main class="login" tabindex="-1">
      <div class="card">
        <h1><${Brand} /></h1>
        ${ended && !registers && html`<${Notice} tone="info" text="Your login has ended. Log in again to go on." />`}
        <${Failure} problem=${problem} />
        ${!registers && html`<${ProviderLogin} />`}
        ${registers
          ? html`<${Form} key="register" fields=${{ ...NEW_USER, ...invitation }} verb="Register" run=${register}
              text="You get an encrypted share of your own. You pay for it with storage credits." />`
          : html`<${Form} key="login" fields=${{ name: NAME, password: PASSWORD }} verb="Log in" run=${logIn} />`}
      </div>
      <p class="muted"><${Hint} registers=${registers} setRegisters=${setRegisters} /></p>
    </main>`;
}
