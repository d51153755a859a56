// The entries of a folder: loaded page by page, then kept fresh by events.
import { api, useChanges } from "./api.js";
import { watchFolder } from "./live.js";
import { useEffect, useMemo, useState } from "./view.js";

const PAGE = 2000;
const STEP = 20000;
const REST_FACTOR = 4; // a folder that changes all the time is loaded for a fifth of the time at most

class Folder {
  entries = null;
  isWhole = true;
  isLoading = false;
  problem = null;
  #limit = STEP;
  #isStale = false;
  #isClosed = false;

  constructor(path, changed) {
    Object.assign(this, { path, changed });
  }

  /** Follow events until the returned function is called. */
  open() {
    const stop = watchFolder(this.path, (event) => this.#take(event));
    return () => {
      this.#isClosed = true;
      stop();
    };
  }

  loadMore() {
    this.#limit += STEP;
    this.reload();
  }

  async reload() {
    this.#isStale = true;
    if (this.isLoading) return;
    this.isLoading = true;
    while (this.#isStale && !this.#isClosed) {
      const beganMs = performance.now();
      this.#isStale = false;
      this.problem = await this.#load().catch((problem) => problem);
      this.changed({});
      const restMs = this.entries?.length > PAGE ? (performance.now() - beganMs) * REST_FACTOR : 0;
      if (this.#isStale) await new Promise((wake) => setTimeout(wake, restMs));
    }
    this.isLoading = false;
    this.changed({});
  }

  async #load() {
    const isFirst = !this.entries;
    let [entries, after] = [[], ""];
    while (after !== null && entries.length < this.#limit && !this.#isClosed) {
      const page = await api.get("/files", { path: this.path, after, limit: PAGE });
      [entries, after] = [entries.concat(page.entries), page.next];
      if (isFirst) this.#show(entries, after === null);
    }
    this.#show(entries, after === null);
  }

  #take({ reload, changed, removed }) {
    if (reload || this.isLoading || !this.entries) return this.reload();
    const gone = new Set([...removed, ...changed.map((entry) => entry.name)]);
    this.#show([...this.entries.filter((entry) => !gone.has(entry.name)), ...changed], true);
  }

  #show(entries, isWhole) {
    Object.assign(this, { entries, isWhole });
    this.changed({});
  }
}

export function useFolder(path) {
  const [, changed] = useState();
  const folder = useMemo(() => new Folder(path, changed), [path]);
  useEffect(() => folder.open(), [folder]);
  useEffect(() => void folder.reload(), [folder, useChanges()]);
  return folder;
}
