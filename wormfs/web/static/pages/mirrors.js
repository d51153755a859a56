// Mirrors, and their lag over the last minutes.
import { api } from "../core/api.js";
import { bytes, duration, number } from "../core/format.js";
import { html, useEffect, useState } from "../core/view.js";
import { Chart, colorOf } from "../ui/chart.js";
import { Badge, Card, Failure, Notice, Page, Table } from "../ui/parts.js";

const PAUSE_MS = 2000;
const CHARTED_MAX = 8;

function useMirrors() {
  const [state, setState] = useState({});
  useEffect(() => {
    let timer, ended;
    const look = async () => {
      try {
        const reply = await api.get("/mirrors", { with_past: true });
        setState({ reply, nowS: Date.now() / 1e3 });
      } catch (problem) {
        setState((before) => ({ ...before, problem }));
      }
      if (!ended) timer = setTimeout(look, PAUSE_MS);
    };
    look();
    return () => {
      ended = true;
      clearTimeout(timer);
    };
  }, []);
  return state;
}

const toneOf = ({ is_late, problem }) => (is_late ? "bad" : problem ? "warn" : "good");

const PEERS = {
  Peer: ({ name, id }) => html`<b>${name || "unused token"}</b> <span class="muted">${id}</span>`,
  "This site": ({ listen, addresses }) => (listen ? `listens on ${listen.replace(/^:/, "port ")}` : `connects to ${addresses.join(", ")}`),
  State: ({ is_connected, problem }) => (is_connected ? "connected" : problem || "not connected"),
};

function Lag({ mirrors, stepS, nowS }) {
  const [point, setPoint] = useState(null);
  const charted = mirrors.filter((each) => each.past_lags_s.length).slice(0, CHARTED_MAX);
  const count = Math.max(0, ...charted.map((each) => each.past_lags_s.length));
  const times = Array.from({ length: count }, (_, index) => nowS - (count - 1 - index) * stepS);
  const lines = charted.map(({ past_lags_s: lags }) => [...Array(count - lags.length).fill(null), ...lags]);
  const columns = {
    Share: (each) => html`
      ${charted.includes(each) && html`<i class="swatch" style=${{ background: colorOf(charted.indexOf(each)) }} />`}<b>${each.share}</b>`,
    Role: ({ role }) => role,
    Peer: ({ peer }) => peer,
    Lag: (each) => {
      const lagS = lines[charted.indexOf(each)]?.[point] ?? each.lag_s;
      return lagS == null ? "no copy yet" : duration(lagS);
    },
    Moved: ({ link_bytes }) => bytes(link_bytes),
    State: (each) => html`<${Badge} tone=${toneOf(each)}>${each.state}<//>
      ${+each.changes > 0 && ` ${number(each.changes_done)} of ${number(each.changes)} changes`}`,
  };
  return html`
    ${count > 0 && html`
      <${Card} title="Lag" hint="How long ago the source was as the target is.">
        <${Chart} label="Lag" colors=${charted.map((_, index) => colorOf(index))} data=${[times, ...lines]}
          format=${duration} least=${20} onPoint=${setPoint} />
      <//>`}
    <${Card} title="All mirrors">
      ${mirrors.filter((each) => each.problem || each.warning).slice(0, CHARTED_MAX).map((each) => html`
        <${Notice} tone=${each.is_late ? "bad" : "info"} text="${each.share}: ${each.problem || each.warning}" />`)}
      <${Table} label="Mirrors" rows=${mirrors} columns=${columns}
        empty="There are no mirrors. At the second site, run: wormfs mirror token" />
    <//>`;
}

export function Mirrors() {
  const { reply, nowS, problem } = useMirrors();
  return html`
    <${Page} title="Mirrors">
      <${Failure} problem=${problem} />
      ${reply && html`
        <${Lag} mirrors=${reply.mirrors} stepS=${reply.past_step_s} nowS=${nowS} />
        ${reply.peers.length > 0 && html`<${Card} title="Peers"><${Table} label="Peers" rows=${reply.peers} columns=${PEERS} /><//>`}`}
    <//>`;
}
