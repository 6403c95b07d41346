// The parts of a page whose data is outdated. The page says so once, however many there are.
import { useEffect, useState } from "preact/hooks";

const reasons = new Map<object, string>();
const listeners = new Set<() => void>();

function changed() {
  for (const listener of listeners) listener();
}

/** Marks the page as stale while there is a reason. */
export function useStaleMark(reason?: string) {
  useEffect(() => {
    if (!reason) return;
    const part = {};
    reasons.set(part, reason);
    changed();
    return () => {
      reasons.delete(part);
      changed();
    };
  }, [reason]);
}

export function useStaleReasons() {
  const [distinct, setDistinct] = useState<string[]>([]);
  useEffect(() => {
    const update = () => setDistinct([...new Set(reasons.values())]);
    listeners.add(update);
    update();
    return () => listeners.delete(update);
  }, []);
  return distinct;
}
