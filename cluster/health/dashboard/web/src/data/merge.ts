// A three-way merge of an object's fields. It works on the nodes of the YAML text, and never interprets a value.
import { isMap, isScalar, isSeq, type Node, Pair, Scalar, YAMLMap, YAMLSeq } from "yaml";
import { mergeSequence } from "./sequence";

/** undefined is a field or an item that is absent. */
type Value = Node | undefined;

export type Side = "mine" | "theirs";

/** The fields that identify the items of Kubernetes' lists. A list goes by the first one that tells its items apart. */
const itemKeys = ["mountPath", "devicePath", "name", "containerPort", "port", "ip", "topologyKey", "type", "key"];

/** Servers leave these maps out when they are empty. */
const collections = /(^|\.)(labels|annotations|data|binaryData)$/;

const fieldsOf = (map: Value) =>
  new Map(isMap<Node, Node>(map) ? map.items.map((pair) => [String(pair.key), pair] as const) : []);

/** Equal for equal values. Quotes count, because "1" is not 1. */
function canonical(value: Value | null): string {
  if (isScalar(value)) return JSON.stringify([value.type === Scalar.PLAIN, value.tag, value.value]);
  if (isSeq<Node>(value)) return `[${value.items.map(canonical)}]`;
  if (!isMap(value)) return "";
  return `{${[...fieldsOf(value)].map(([key, pair]) => JSON.stringify(key) + canonical(pair.value)).sort()}}`;
}

/** Returns the items by a field of theirs, or undefined if that does not tell them apart. */
function byKey(list: YAMLSeq<Node>, key: string) {
  const items = new Map(list.items.map((item) => [isMap(item) ? String(item.get(key) ?? "") : "", item] as const));
  return items.size === list.items.length && !items.has("") ? items : undefined;
}

/** Returns the names of both lists: those of first in its order, and each other one after its predecessor. */
function interleave(first: string[], second: string[]) {
  const names = [...first];
  let place = 0;
  for (const name of second) {
    if (!names.includes(name)) names.splice(place, 0, name);
    place = names.indexOf(name) + 1;
  }
  return names;
}

function isReordered(before: string[], after: string[]) {
  const kept = after.filter((name) => before.includes(name));
  return before.filter((name) => after.includes(name)).some((name, i) => name !== kept[i]);
}

/** The setting that a line has, as in "port" of "port = 80". */
const keyOf = (line = "") => /^\s*[^\s=:]*/.exec(line)?.[0];

const hasKey = (lines: string[], line: string) => !!line.trim() && lines.some((other) => keyOf(other) === keyOf(line));

/** Whether each line stands for itself, and is no part of a block. */
const areSettings = (lines: string[]) => !lines.some((line) => /[{[:\\]\s*$|^\s*\[/.test(line));

export class Merger {
  /** The fields that both sides have changed in different ways. */
  readonly conflicts: string[] = [];

  /** winner decides each conflict. With byLines, a value of several lines is merged as a file is. */
  constructor(
    private winner: Side,
    private byLines: boolean,
  ) {}

  merge(base: Value, mine: Value, theirs: Value, path = ""): Value {
    const [was, a, b] = [base, mine, theirs].map(canonical);
    if (a === was || a === b) return theirs;
    if (b === was) return mine;
    return this.parts(base, mine, theirs, path) ?? this.decide(path, mine, theirs);
  }

  private decide<T>(path: string, mine: T, theirs: T) {
    if (!this.conflicts.includes(path)) this.conflicts.push(path);
    return this.winner === "mine" ? mine : theirs;
  }

  /** Returns undefined for a value that has no parts, or that both have reordered. */
  private parts(base: Value, mine: Value, theirs: Value, path: string): Value {
    const isMapping = (value: Value) => isMap(value) || (!value && collections.test(path));
    if (isMapping(mine) && isMapping(theirs)) return this.map(base, mine, theirs, path);
    if (isSeq<Node>(mine) && isSeq<Node>(theirs)) {
      return this.list(isSeq<Node>(base) ? base : new YAMLSeq(), mine, theirs, path);
    }
    if (!this.byLines || !isScalar(base) || !isScalar(mine) || !isScalar(theirs)) return undefined;
    const linesOf = (text: Scalar) => String(text.value).split("\n");
    if (linesOf(base).length < 2) return undefined;
    const lines = mergeSequence(linesOf(base), linesOf(mine), linesOf(theirs), {
      text: (line) => line,
      mergeItem: (_, a, b) => this.decide(path, a, b),
      excludes: (a, b) => (areSettings([...a, ...b]) ? a.some((line) => hasKey(b, line)) : keyOf(a[0]) === keyOf(b[0])),
      decide: (a, b) => {
        const [won, lost] = this.decide<[string[], string[]]>(path, [a, b], [b, a]);
        const keepsOthers = won.length > 0 && areSettings([...a, ...b]);
        return keepsOthers ? [...won, ...lost.filter((line) => !hasKey(won, line))] : won;
      },
    });
    return Object.assign(new Scalar(lines.join("\n")), { type: Scalar.BLOCK_LITERAL });
  }

  private map(base: Value, mine: Value, theirs: Value, path: string) {
    const [was, a, b] = [fieldsOf(base), fieldsOf(mine), fieldsOf(theirs)];
    const merged = new YAMLMap();
    for (const [name, { key }] of new Map([...b, ...a])) {
      const of = (fields: typeof was) => fields.get(name)?.value ?? undefined;
      const value = this.merge(of(was), of(a), of(b), path ? `${path}.${name}` : name);
      if (value) merged.items.push(new Pair(key, value));
    }
    return merged;
  }

  private list(base: YAMLSeq<Node>, mine: YAMLSeq<Node>, theirs: YAMLSeq<Node>, path: string): Value {
    const listOf = (items: Node[]) => Object.assign(new YAMLSeq(), { items });
    for (const key of itemKeys) {
      const [was, a, b] = [base, mine, theirs].map((list) => byKey(list, key));
      if (!was || !a || !b) continue;
      const [before, ours, others] = [[...was.keys()], [...a.keys()], [...b.keys()]];
      const reordered = isReordered(before, ours);
      if (reordered && isReordered(before, others) && isReordered(ours, others)) return undefined;
      const names = reordered ? interleave(ours, others) : interleave(others, ours);
      return listOf(names.flatMap((n) => this.merge(was.get(n), a.get(n), b.get(n), `${path}[${n}]`) ?? []));
    }
    const items = mergeSequence(base.items, mine.items, theirs.items, {
      text: canonical,
      mergeItem: (i, a, b) => this.merge(base.items[i], a, b, `${path}[${i}]`),
      excludes: () => true, // the order of arguments has a meaning
      decide: (a, b) => this.decide(path, a, b),
    });
    return listOf(items);
  }
}
