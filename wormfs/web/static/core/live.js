// The state of the cluster, kept fresh by the WebSocket /api/v1/events.
import { api, session, urlOf } from "./api.js";
import { Store } from "./view.js";

const RETRY_MS = 1500;
const SILENCE_MS = 20000; // the server sends something every five seconds

/** The data of each topic. `lost`: there is no connection, so the data may be old. */
export const live = new Store({});
let socket = null;
let watch = null;

/** Stay connected until the returned function is called. */
export function connect() {
  let since, timer, ended;
  const close = () => {
    clearTimeout(timer);
    socket.onclose = socket.onmessage = null;
    socket.close();
  };
  const lost = () => {
    close();
    live.set({ ...live.value, lost: true });
    timer = setTimeout(retry, RETRY_MS);
  };
  const retry = async () => {
    const now = await api.get("/session").catch(() => null);
    if (ended) return;
    if (!now) lost();
    else if (JSON.stringify(now) === JSON.stringify(session.value)) open();
    else session.set(now.name ? now : { ...now, ended: true });
  };
  const expectMore = () => {
    clearTimeout(timer);
    timer = setTimeout(lost, SILENCE_MS);
  };
  const open = () => {
    socket = new WebSocket(`wss://${location.host}${urlOf("/events", { since })}`);
    socket.onopen = sendWatch;
    socket.onclose = lost;
    socket.onmessage = (message) => {
      const event = JSON.parse(message.data);
      since = event.number;
      expectMore();
      take(event);
    };
    expectMore();
  };
  open();
  return () => {
    ended = true;
    close();
    live.set({});
  };
}

function take({ topic, data }) {
  if (live.value.lost) watch?.listener({ reload: true });
  if (topic === "folder" && data.path === watch?.path) watch.listener(data);
  if (topic === "state") live.set(data);
  else if (topic in live.value || live.value.lost) live.set({ ...live.value, [topic]: data, lost: false });
}

function sendWatch() {
  if (socket?.readyState === WebSocket.OPEN) socket.send(JSON.stringify({ watch: watch?.path ?? null }));
}

/** Call `listener` with each change of a folder, until the returned function is called. */
export function watchFolder(path, listener) {
  watch = { path, listener };
  sendWatch();
  return () => {
    watch = null;
    sendWatch();
  };
}
