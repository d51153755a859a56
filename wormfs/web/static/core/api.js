// Calls of the REST API. Each failure is a Problem that says what to do.
import { Store, useEffect, useState } from "./view.js";

export const NOBODY = { name: "", permissions: [] };
/** Who is logged in; null until the server has answered. */
export const session = new Store(null);
export const may = (permission) => session.value.permissions.includes(permission);
/** Whether the cluster has credits, and who may register. */
export const hosting = new Store({ enabled: false, registration: "nobody" });
export const loadHosting = () => api.get("/hosting").then((found) => hosting.set(found), () => {});
const changes = new Store(0);

export class Problem extends Error {
  constructor({ status = 0, detail, remedy }) {
    super(detail);
    Object.assign(this, { status, detail, remedy });
  }
}

export const noAnswer = () =>
  new Problem({
    detail: "this server does not answer",
    remedy: "check your network and `systemctl status wormfs-node`, or open the page of another server",
  });

/** The Problem of a failed response. A login that has ended brings the login form back. */
export function problemOf(status, text) {
  if (status === 401 && session.value?.name) session.set({ ...NOBODY, ended: true });
  try {
    return new Problem(JSON.parse(text));
  } catch {
    return noAnswer();
  }
}

/** A list in `query` repeats its parameter; undefined leaves it out. */
export function urlOf(path, query = {}) {
  const pairs = Object.entries(query).flatMap(([name, value]) => [value ?? []].flat().map((v) => [name, v]));
  return `/api/v1${path}${pairs.length ? `?${new URLSearchParams(pairs)}` : ""}`;
}

/** The response, for callers that read the body themselves. */
export async function request(method, path, { query, body, headers, signal } = {}) {
  const options = { method, signal, headers: { ...headers }, body: JSON.stringify(body) };
  if (body) options.headers["Content-Type"] = "application/json";
  const response = await fetch(urlOf(path, query), options).catch(() => Promise.reject(noAnswer()));
  if (!response.ok) throw problemOf(response.status, await response.text());
  return response;
}

async function json(...asked) {
  const response = await request(...asked);
  return response.status === 204 ? null : response.json().catch(() => Promise.reject(noAnswer()));
}

export const api = {
  get: (path, query) => json("GET", path, { query }),
  delete: (path, query) => json("DELETE", path, { query }),
  post: (path, body) => json("POST", path, { body }),
  put: (path, body) => json("PUT", path, { body }),
  patch: (path, body) => json("PATCH", path, { body }),
};

/** Let every `useLoaded` load again: the person has changed something. */
export const reloadAll = () => changes.set(changes.value + 1);
export const useChanges = () => changes.use();

/** `{data, problem}` of an async function. It runs again for another `key`, and after `reloadAll`. */
export function useLoaded(load, key) {
  const [state, setState] = useState({});
  useEffect(() => {
    let wanted = true;
    load().then(
      (data) => wanted && setState({ key, data }),
      (problem) => wanted && setState({ key, problem }),
    );
    return () => (wanted = false);
  }, [key, useChanges()]);
  return state.key === key ? state : {};
}

/** `useLoaded` for a GET. Without a path nothing is loaded. */
export const useGet = (path, query) =>
  useLoaded(async () => (path ? api.get(path, query) : undefined), urlOf(path, query));
