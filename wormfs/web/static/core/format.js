// Figures in words. Every function takes the API's 64-bit strings, too.

const UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
const SPANS = [["year", 31556952], ["month", 2629746], ["day", 86400], ["hour", 3600], ["minute", 60]];
const DATES = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "short" });
const DAYS = new Intl.DateTimeFormat(undefined, { dateStyle: "medium" });

export const number = (value) => Number(value).toLocaleString("en", { maximumFractionDigits: 1 });
export const counted = (count, one, many = `${one}s`) => `${number(count)} ${+count === 1 ? one : many}`;
export const byName = new Intl.Collator("en", { numeric: true }).compare;
export const policyText = (policy) => `${policy.k}+${policy.m}${policy.disk_class ? `@${policy.disk_class}` : ""}`;
export const joinPath = (folder, name) => `${folder.replace(/\/$/, "")}/${name}`;
export const parentOf = (path) => path.slice(0, path.lastIndexOf("/")) || "/";
export const filesLink = (path) => `#/files${path.split("/").map(encodeURIComponent).join("/")}`;
export const isPast = (timeNs) => timeNs / 1e6 < Date.now();

export function bytes(count) {
  const power = Math.max(0, Math.floor(Math.log2(count) / 10));
  const value = count / 1024 ** power;
  return `${value.toFixed(power && value < 100 ? 1 : 0)} ${UNITS[power]}`;
}

export function duration(seconds) {
  const [name, length] = SPANS.find((span) => seconds >= 2 * span[1]) ?? ["second", 1];
  return counted(Math.round(seconds / length), name);
}

export function latency(seconds) {
  if (seconds >= 1) return `${number(seconds)} s`;
  return seconds >= 1e-3 ? `${number(seconds * 1e3)} ms` : `${Math.round(seconds * 1e6)} µs`;
}

export function date(timeNs) {
  const time = new Date(timeNs / 1e6);
  return +timeNs && !isNaN(time) ? DATES.format(time) : "–";
}

export const day = (timeNs) => DAYS.format(new Date(timeNs / 1e6));
export const ago = (timeNs) => `${duration(Math.max(0, Date.now() / 1e3 - timeNs / 1e9))} ago`;
