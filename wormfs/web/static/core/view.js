// The libraries that every component uses, and state that several components share.
import htm from "../vendor/htm.js";
import { useLayoutEffect, useState } from "../vendor/hooks.js";
import { h } from "../vendor/preact.js";

export { render } from "../vendor/preact.js";
export * from "../vendor/hooks.js";
export const html = htm.bind(h);

/** A value. Components that call `use` render again after `set`. */
export class Store {
  #listeners = new Set();

  constructor(value) {
    this.value = value;
  }

  set(value) {
    this.value = value;
    for (const listener of this.#listeners) listener({});
  }

  use() {
    const [, refresh] = useState();
    useLayoutEffect(() => {
      this.#listeners.add(refresh);
      return () => this.#listeners.delete(refresh);
    }, []);
    return this.value;
  }
}
