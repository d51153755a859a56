// The login by OpenID Connect: the page leaves for the provider, which sends the browser back to /oidc/callback.
import { api, NOBODY, session } from "./api.js";
import { Store } from "./view.js";

/** The provider's label is empty if there is none. */
export const provider = new Store({ label: "" });
export const loadProvider = () => api.get("/session/oidc").then((found) => provider.set(found), () => {});

export function goToProvider() {
  sessionStorage.wanted = location.hash;
  return api.post("/session/oidc").then(({ url }) => location.assign(url), (problem) => session.set({ ...NOBODY, problem }));
}

/** The session. After a login at the provider, the address becomes the one that the person wanted. */
export function loadSession() {
  if (location.pathname !== "/oidc/callback") return api.get("/session");
  const query = location.search.slice(1);
  history.replaceState(null, "", `/${sessionStorage.wanted ?? ""}`);
  return api.put("/session/oidc", { query });
}
