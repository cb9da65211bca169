// Values that survive navigation and reloads.

import { useMemo, useSyncExternalStore } from "react";

const listeners = new Set<() => void>();
const subscribe = (listener: () => void) => (listeners.add(listener), () => void listeners.delete(listener));
// The current values as JSON, including those that did not fit into the browser's storage.
const texts = new Map<string, string | null>();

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
    // Remove the old value first, so that it does not survive if the storage is too full for the new one.
    attempt(() => window[this.storage].removeItem("pemba-" + this.name));
    if (text !== null) attempt(() => window[this.storage].setItem("pemba-" + this.name, text));
    listeners.forEach((listener) => listener());
  }

  /** A hook that returns the value, and renders again when it changes. */
  use(): T | undefined {
    const text = useSyncExternalStore(subscribe, () => this.text());
    return useMemo(() => this.get(), [text]);
  }
}

// Runs action and ignores exceptions. The storage may be full or disabled, or hold data from another version of the console.
function attempt<T>(action: () => T): T | undefined {
  try {
    return action();
  } catch {
    return undefined;
  }
}

/** Works like useState, but stores the value in this tab under a name. Setting it to undefined restores the initial value. */
export function useDraft<T>(name: string, initial: T): [T, (value: T | undefined) => void] {
  const draft = new Stored<T>("draft-" + name);
  return [draft.use() ?? initial, (value) => draft.set(value)];
}
