// A three-way merge of the lines of a file, or of a list whose items have no names. Only the items that both sides
// have changed are decided, so every other change stays.
import { diffArrays } from "diff";

/** What one side has made of the base. */
interface Changes<T> {
  /** For each item of the base, its new value; undefined if it is deleted. */
  replaced: (T | undefined)[];
  /** The new items before each item of the base, and last those after its end. */
  inserted: T[][];
}

export interface Rules<T> {
  /** Equal for equal items. */
  text: (item: T) => string;
  /** Joins two different changes of one item. undefined is a deletion. */
  mergeItem: (index: number, mine?: T, theirs?: T) => T | undefined;
  /** Whether two different insertions in one place exclude each other. */
  excludes: (mine: T[], theirs: T[]) => boolean;
  /** Decides between two such insertions. */
  decide: (mine: T[], theirs: T[]) => T[];
}

/** Counts the equal characters at both ends. Those at the start weigh more, because a line begins with its key. */
function likeness(a: string, b: string) {
  const most = Math.min(a.length, b.length);
  let start = 0;
  while (start < most && a[start] === b[start]) start++;
  let end = 0;
  while (start + end < most && a.at(-1 - end) === b.at(-1 - end)) end++;
  return 2 * start + end;
}

/** Beyond so many comparisons, items are paired by their position. */
const maxComparisons = 250_000;

/** Returns for each item of short its partner in long. The pairs keep the order, and are as alike as possible. */
function partners(short: string[], long: string[]) {
  const spare = long.length - short.length;
  if (short.length * (spare + 1) > maxComparisons) return short.map((_, i) => i);
  // scores[i][skipped] is the best sum for short[i] and its successors, after so many items of long were skipped.
  const scores = Array.from({ length: short.length + 1 }, () => Array<number>(spare + 1).fill(0));
  const paired = (i: number, skipped: number) =>
    likeness(short[i] ?? "", long[i + skipped] ?? "") + (scores[i + 1]?.[skipped] ?? 0);
  for (const [i, row] of [...scores.entries()].slice(0, -1).reverse()) {
    for (let skipped = spare; skipped >= 0; skipped--)
      row[skipped] = Math.max(paired(i, skipped), row[skipped + 1] ?? 0);
  }
  let skipped = 0;
  return short.map((_, i) => {
    while (paired(i, skipped) < (scores[i]?.[skipped] ?? 0)) skipped++;
    return i + skipped;
  });
}

function changesOf<T>(base: T[], changed: T[], text: (item: T) => string): Changes<T> {
  const replaced: Changes<T>["replaced"] = [];
  const inserted = Array.from({ length: base.length + 1 }, (): T[] => []);
  let removed: T[] = [];
  let added: T[] = [];
  // A diff has only removals and additions. Those that are most alike are changes of one item.
  const pair = () => {
    if (added.length >= removed.length) {
      const replacing = new Set(partners(removed.map(text), added.map(text)));
      for (const [i, item] of added.entries()) (replacing.has(i) ? replaced : inserted[replaced.length])?.push(item);
    } else {
      const staying = new Map(partners(added.map(text), removed.map(text)).map((at, i) => [at, added[i]]));
      for (const i of removed.keys()) replaced.push(staying.get(i));
    }
    removed = [];
    added = [];
  };
  for (const part of diffArrays(base, changed, { comparator: (a, b) => text(a) === text(b) })) {
    if (part.added) added = added.concat(part.value);
    else if (part.removed) removed = removed.concat(part.value);
    else {
      pair();
      for (const item of part.value) replaced.push(item);
    }
  }
  pair();
  return { replaced, inserted };
}

export function mergeSequence<T>(base: T[], mine: T[], theirs: T[], rules: Rules<T>): T[] {
  const texts = new Map([...base, ...mine, ...theirs].map((item) => [item, rules.text(item)]));
  const text = (item?: T) => (item === undefined ? undefined : texts.get(item));
  const a = changesOf(base, mine, (item) => text(item) ?? "");
  const b = changesOf(base, theirs, (item) => text(item) ?? "");
  /** An insertion between two items that the other side has deleted has lost its context. */
  const deletesAround = ({ replaced }: Changes<T>, i: number) =>
    i > 0 && i < base.length && replaced[i - 1] === undefined && replaced[i] === undefined;

  const insertionAt = (i: number) => {
    const ours = a.inserted[i] ?? [];
    const others = b.inserted[i] ?? [];
    if (ours.length === others.length && ours.every((item, n) => text(item) === text(others[n]))) return others;
    const both = ours.length > 0 && others.length > 0;
    const clashes = both ? rules.excludes(ours, others) : deletesAround(ours.length > 0 ? b : a, i);
    return clashes ? rules.decide(ours, others) : [...others, ...ours];
  };
  const itemAt = (i: number) => {
    const ours = a.replaced[i];
    const others = b.replaced[i];
    if (text(ours) === text(base[i]) || text(ours) === text(others)) return others;
    return text(others) === text(base[i]) ? ours : rules.mergeItem(i, ours, others);
  };
  const merged = base.flatMap((_, i) => [...insertionAt(i), itemAt(i)]);
  return [...merged, ...insertionAt(base.length)].filter((item) => item !== undefined);
}
