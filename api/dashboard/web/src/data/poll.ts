import { useEffect, useState } from "preact/hooks";
import { asError, denied, json, sleep } from "./client";

export interface Polled<T> {
  value?: T;
  error?: Error;
}

/**
 * Calls load every period ms while the tab is visible, and anew when key changes; key must name all
 * that load depends on, and "" turns it off. After an error the last value stays, beside the error.
 */
export function usePoll<T>(
  key: string,
  period: number | ((elapsed: number) => number),
  load = (signal: AbortSignal) => json<T>(key, { signal }),
): Polled<T> {
  const [state, setState] = useState<Polled<T> & { key: string }>({ key });
  useEffect(() => {
    const stop = new AbortController();
    void (async () => {
      let value: T | undefined;
      while (key && !stop.signal.aborted) {
        let error: Error | undefined;
        const start = performance.now();
        try {
          value = await load(stop.signal);
        } catch (caught) {
          error = asError(caught);
        }
        if (stop.signal.aborted) return;
        setState({ key, value, error });
        const pause = typeof period === "number" ? period : period(performance.now() - start);
        await sleep(error ? retryDelay(error) : pause);
        while (document.hidden && !stop.signal.aborted) await sleep(500);
      }
    })();
    return () => stop.abort();
  }, [key, period]);
  return state.key === key ? state : {};
}

/** Refusals are audited, so they are seldom repeated. */
export const retryDelay = (error: unknown) => (denied(error) ? 30_000 : 1500);
