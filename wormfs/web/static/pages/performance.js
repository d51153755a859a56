// Live charts by node, client, share and S3 key. The cluster has counters; the rates are made here.
import { api } from "../core/api.js";
import { byName, bytes, latency, number } from "../core/format.js";
import { html, useEffect, useState } from "../core/view.js";
import { BINARY_STEPS, Chart, colorOf } from "../ui/chart.js";
import { Button, Card, Failure, Page, Table, Tabs } from "../ui/parts.js";

const PAUSE_MS = 2000;
const PAST_STEP_S = 5;
const SAMPLES_MAX = 150;
const GROUPS = { nodes: "Nodes", mounts: "Clients", shares: "Shares", keys: "S3 keys" };
const REPORTED = ["nodes", "mounts", "s3"];
const EMPTY = { keys: "No S3 key was used in the last five minutes." };
const keyOf = ({ name, client_id, s3_key, share }) => JSON.stringify([name, client_id, s3_key, share]);
const nameOf = ({ name, client_id }) => (+client_id ? `${client_id} ${name}` : name);
const speed = (value) => `${bytes(value)}/s`;
// If programs read and write less, a client's renewals and reports would dominate its bytes moved.
const COMPARED_MIN_BYTES_S = 16 * 1024;
const movedPerByte = ({ moved, compared } = {}) => (compared >= COMPARED_MIN_BYTES_S ? `${(moved / compared).toFixed(1)}×` : "–");
const CHARTS = {
  read: { label: "Read", format: speed, steps: BINARY_STEPS, least: 1024 },
  written: { label: "Written", format: speed, steps: BINARY_STEPS, least: 1024 },
  operations: { label: "Operations", format: (value) => `${number(value)}/s`, least: 4 },
  latency: { label: "Mean latency", format: latency, least: 1e-3 },
};

/** What a process did between two of its samples; undefined if that is not known. */
function ratesOf(now, before) {
  if (!before || now.problem || before.problem || now.uptime_s < before.uptime_s) return undefined;
  const seconds = now.uptime_s - before.uptime_s;
  if (!seconds) return before.rates;
  const total = (sample, key) => sample.operations.reduce((sum, each) => sum + (each.background ? 0 : +each[key]), 0);
  const count = total(now, "count") - total(before, "count");
  const read = (now.read_bytes - before.read_bytes) / seconds;
  const written = (now.written_bytes - before.written_bytes) / seconds;
  return {
    read,
    written,
    compared: +now.to_cluster_bytes ? read + written : 0, // clients of 0.6.0 do not count their bytes moved
    moved: (now.to_cluster_bytes - before.to_cluster_bytes + (now.from_cluster_bytes - before.from_cluster_bytes)) / seconds,
    operations: count / seconds,
    latency: count ? (total(now, "total_s") - total(before, "total_s")) / count : null,
    // A server's client has no process of its own, and the library does not measure its lag.
    processor: +now.cpu_s ? (now.cpu_s - before.cpu_s) / seconds : null,
    memory: +now.memory_bytes || null,
    lag: now.loop_lag_s || null,
  };
}

/** The sums of the rates of all reports to which `groupOf` gives the same name. */
function summed(reports, groupOf) {
  const sums = new Map();
  for (const report of reports.filter((each) => each.rates)) {
    const { read, written, moved, compared, operations, latency } = report.rates;
    const sum = sums.get(groupOf(report)) ?? { read: 0, written: 0, moved: 0, compared: 0, operations: 0, latency: null };
    if (operations) sum.latency = (sum.latency * sum.operations + latency * operations) / (sum.operations + operations);
    Object.assign(sum, { read: sum.read + read, written: sum.written + written, operations: sum.operations + operations });
    sum.moved += moved;
    sum.compared += compared;
    sums.set(groupOf(report), sum);
  }
  return sums;
}

/** For each group the rates by name. */
const grouped = ({ nodes, mounts, s3 }) => ({
  nodes: new Map(nodes.map((each) => [each.name, each.rates])),
  mounts: new Map(mounts.map((each) => [nameOf(each), each.rates])),
  shares: summed([...mounts, ...s3], (each) => each.share || "(no share)"),
  keys: summed(s3, (each) => each.s3_key || "(anonymous)"),
});

/** Samples from what the processes remember. Their ages come from their uptimes: their clocks may differ. */
function pastSamples(reply, nowS) {
  const steps = new Map();
  for (const group of REPORTED) {
    for (const report of reply[group]) {
      const { past, uptime_s } = report;
      past.forEach((each, index) => {
        const [step, rates] = [Math.ceil((uptime_s - each.uptime_s) / PAST_STEP_S), ratesOf(each, past[index - 1])];
        if (!rates || step < 1 || step > SAMPLES_MAX) return;
        if (!steps.has(step)) steps.set(step, { timeS: nowS - step * PAST_STEP_S, nodes: [], mounts: [], s3: [] });
        steps.get(step)[group].push({ ...report, rates });
      });
    }
  }
  return [...steps.values()].map((step) => ({ timeS: step.timeS, ...grouped(step) })).sort((a, b) => a.timeS - b.timeS);
}

/** The samples of the last minutes. Each has `timeS`, and for each group the rates by name. */
function useSamples() {
  const [state, setState] = useState({ samples: [] });
  useEffect(() => {
    let [samples, last, timer, ended] = [[]];
    const look = async () => {
      try {
        const now = await api.get("/activity", { past: !last });
        const sample = { timeS: Date.now() / 1e3 };
        if (!last) samples = pastSamples(now, sample.timeS);
        for (const group of REPORTED) {
          const earlier = new Map(last?.[group].map((each) => [keyOf(each), each]));
          for (const each of now[group]) each.rates = ratesOf(each, last ? earlier.get(keyOf(each)) : each.past.at(-1));
        }
        Object.assign(sample, grouped(now));
        [samples, last] = [[...samples, sample].slice(-SAMPLES_MAX), now];
        setState({ samples });
      } catch (problem) {
        setState({ samples, problem });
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

function Group({ group, samples }) {
  const [point, setPoint] = useState(null);
  const [only, setOnly] = useState("");
  const names = [...samples.at(-1)[group].keys()].sort(byName);
  const shown = names.includes(only) ? [only] : names;
  const color = (name) => colorOf(names.indexOf(name));
  const labelOf = (name) => html`<i class="swatch" style=${{ background: color(name) }} />${name}`;
  const dataOf = (key) => [
    samples.map((sample) => sample.timeS),
    ...shown.map((name) => samples.map((sample) => sample[group].get(name)?.[key] ?? null)),
  ];
  const sample = samples[point] ?? samples.at(-1);
  const cell = (key, format) => (name) => {
    const value = sample[group].get(name)?.[key] ?? null;
    return value === null ? "–" : format(value);
  };
  const columns = {
    Name: labelOf,
    ...Object.fromEntries(Object.entries(CHARTS).map(([key, chart]) => [chart.label, cell(key, chart.format)])),
    ...(group !== "nodes" && { "Moved per byte": (name) => movedPerByte(sample[group].get(name)) }),
    ...(REPORTED.includes(group) && {
      Processor: cell("processor", (share) => `${Math.round(share * 100)} %`),
      Memory: cell("memory", bytes),
      "Loop lag": cell("lag", latency),
    }),
  };
  const total = (key) => shown.reduce((sum, name) => sum + (sample[group].get(name)?.[key] ?? 0), 0);
  return html`
    <div class="row legend" role="group" aria-label="Show only one">
      ${names.map((name) => html`
        <${Button} kind="small" aria-pressed=${name === only} onClick=${() => setOnly(name === only ? "" : name)}>
          ${labelOf(name)}
        <//>`)}
    </div>
    <div class="columns">
      ${Object.entries(CHARTS).map(([key, chart]) => html`
        <${Card} title=${chart.label} actions=${key !== "latency" && html`<b>${chart.format(total(key))}</b>`}>
          <${Chart} ...${chart} colors=${shown.map(color)} data=${dataOf(key)} onPoint=${setPoint} />
        <//>`)}
    </div>
    <${Card} title="At ${new Date(sample.timeS * 1e3).toLocaleTimeString("en-GB")}"
      hint="Point at a chart to see an earlier moment.">
      <${Table} label=${GROUPS[group]} rows=${names} columns=${columns} empty=${EMPTY[group] ?? "No client is connected."} />
    <//>`;
}

export function Performance({ rest: [tab] }) {
  const group = Object.hasOwn(GROUPS, tab) ? tab : "nodes";
  const { samples, problem } = useSamples();
  return html`
    <${Page} title="Performance">
      <${Tabs} page="performance" of=${GROUPS} current=${group} />
      <${Failure} problem=${problem} />
      ${samples.length > 0 && html`<${Group} key=${group} group=${group} samples=${samples} />`}
    <//>`;
}
