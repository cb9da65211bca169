// Values that survive navigation and reloads.

import { useMemo, useSyncExternalStore } from "react";

const listeners = new Set<() => void>();
const subscribe = (listener: () => void) => (listeners.add(listener), () => void listeners.delete(listener));
const texts = new Map<string, string | null>(); // also those that did not fit into the storage

/** A JSON value in sessionStorage, which belongs to the tab, or in localStorage. */
export class Stored<T> {
  constructor(
    private name: string,
    private storage: "sessionStorage" | "localStorage" = "sessionStorage",
  ) {}

  private text() {
    if (!texts.has(this.name)) texts.set(this.name, attempt(() => window[this.storage].getItem("pemba-" + this.name)) ?? null);
    return texts.get(this.name) ?? null;
  }

  get(): T | undefined {
    return attempt(() => JSON.parse(this.text() ?? ""));
  }

  /** Replaces the value; undefined removes it. */
  set(value: T | undefined) {
    const text = value === undefined ? null : JSON.stringify(value);
    texts.set(this.name, text);
    attempt(() => window[this.storage].removeItem("pemba-" + this.name)); // a full storage must not keep an older value
    if (text !== null) attempt(() => window[this.storage].setItem("pemba-" + this.name, text));
    listeners.forEach((listener) => listener());
  }

  /** A hook that returns the value, and renders again when it changes. */
  use(): T | undefined {
    const text = useSyncExternalStore(subscribe, () => this.text());
    return useMemo(() => this.get(), [text]);
  }
}

// A storage may be full or forbidden, and its text may be of another version.
function attempt<T>(action: () => T): T | undefined {
  try {
    return action();
  } catch {
    return undefined;
  }
}

/** Like useState, but the tab keeps the value under a name. Setting undefined returns to the initial value. */
export function useDraft<T>(name: string, initial: T): [T, (value: T | undefined) => void] {
  const draft = new Stored<T>("draft-" + name);
  return [draft.use() ?? initial, (value) => draft.set(value)];
}
