import { useEffect, useState } from "react";

/** Returns the most recent value that has stayed unchanged for delay milliseconds. */
export function useDebounced<T>(value: T, delay: number): T {
  const [settled, setSettled] = useState(value);
  useEffect(() => {
    const timer = setTimeout(() => setSettled(value), delay);
    return () => clearTimeout(timer);
  }, [value, delay]);
  return settled;
}

/** Returns the values of a form, and a function that returns the props of a named field. The form is reset when initial changes. */
export function useFields<T extends Record<string, string>>(initial: T) {
  const origin = JSON.stringify(initial);
  const [state, setState] = useState({ origin, values: initial });
  if (state.origin !== origin) setState({ origin, values: initial });
  const field = (name: keyof T) => ({
    value: state.values[name] as string,
    onChange: (value: string) => setState((s) => ({ ...s, values: { ...s.values, [name]: value } })),
  });
  const trimmed = Object.fromEntries(Object.entries(state.values).map(([name, value]) => [name, value.trim()])) as T;
  return [trimmed, field] as const;
}
