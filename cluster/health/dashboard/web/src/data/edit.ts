// Editing an object's YAML. Servers parse and print the text, so that it means what it means to
// `sheepctl apply`. The page rewrites it only to merge another change, and for the values of a Secret.
import { structuredPatch } from "diff";
import { asError, codeOf, request } from "./client";
import { parse, print, withLines } from "./document";
import type { Draft } from "./drafts";
import type { Kind } from "./kinds";
import { Merger, type Side } from "./merge";
import { withBase64, withText } from "./secrets";

const accept = "application/yaml,application/json";
const metadataBlock = /^metadata:[ \t]*\n(?:(?:[ #][^\n]*)?\n)*/m;
const inMetadata = (yaml: string, change: (block: string) => string) => yaml.replace(metadataBlock, change);
const versionLine = /^ {2}resourceVersion: [^\n]*\n/m;

const withoutManagedFields = (yaml: string) =>
  inMetadata(yaml, (block) => block.replace(/^ {2}managedFields:\n(?: {2}[- ][^\n]*\n)*/m, ""));

const withoutVersion = (yaml: string) => inMetadata(yaml, (block) => block.replace(versionLine, ""));

/** An object as the page shows it. */
export const readable = (kind: Kind, yaml: string) =>
  kind.id === "secrets" ? withText(withoutManagedFields(yaml)) : withLines(withoutManagedFields(yaml));

/** The text of a draft as servers take it. */
const storable = (kind: Kind, { base, text }: Draft) => (kind.id === "secrets" ? withBase64(text, base) : text);

/** Leaves out what an update cannot change. */
function editable(kind: Kind, yaml: string) {
  const text = inMetadata(readable(kind, withoutVersion(yaml)), (b) => b.replace(/^ {2}generation: [^\n]*\n/m, ""));
  return kind.hasStatus ? text.replace(/^status:[^\n]*\n(?:(?: [^\n]*)?\n)*/m, "") : text;
}

/** Makes the write conditional, whatever version the text names. */
function withVersion(yaml: string, version: string) {
  const text = withoutVersion(yaml.endsWith("\n") ? yaml : `${yaml}\n`);
  const indent = /^ +(?=[^ #\n])/m.exec(metadataBlock.exec(text)?.[0] ?? "")?.[0];
  if (!indent) throw new Error("The text needs a line “metadata:” with the object’s name indented below it.");
  return inMetadata(text, (block) => `${block}${indent}resourceVersion: "${version}"\n`);
}

export async function read(kind: Kind, path: string) {
  const yaml = await (await request(path, { accept })).text();
  const version = /\d+/.exec(versionLine.exec(metadataBlock.exec(yaml)?.[0] ?? "")?.[0] ?? "")?.[0] ?? "";
  return { text: editable(kind, yaml), version };
}

/** Somebody else has changed the object since the draft's base. */
export class Conflict extends Error {
  constructor(readonly latest: string) {
    super("Somebody else has changed this object meanwhile.");
  }
}

/** Writes the draft if the object still equals its base. A change of the status alone is no conflict. */
async function write(kind: Kind, path: string, draft: Draft, dryRun: boolean) {
  const query = `fieldManager=shepherd-dashboard&fieldValidation=Strict${dryRun ? "&dryRun=All" : ""}`;
  const put = (yaml: string) => request(`${path}?${query}`, { method: "PUT", accept, yaml });
  for (let attempt = 1; ; attempt++) {
    const latest = await read(kind, path);
    if (latest.text !== draft.base) throw new Conflict(latest.text);
    try {
      return await put(withVersion(storable(kind, draft), latest.version));
    } catch (error) {
      if (codeOf(error) !== 409 || attempt === 5) throw inPlainWords(error);
    }
  }
}

/** Servers name the Go type of a value that lacks its quotes, as Kubernetes does. */
function inPlainWords(error: unknown) {
  const unquoted = /cannot unmarshal (number|bool)\b.* into Go struct field \w*\.(\S+) of type string/;
  const [, type, field] = unquoted.exec(asError(error).message) ?? [];
  if (!field) return error;
  const [what, example] = type === "bool" ? ["true, false, yes or no", "true"] : ["a number", "8080"];
  return new Error(
    `${field} takes text, and has ${what}. Put that between quotes, as in "${example}". Nothing was saved.`,
  );
}

export const save = (kind: Kind, path: string, draft: Draft) => write(kind, path, draft, false);

/** Returns what the servers would store, with their defaults and webhooks applied. */
export async function preview(kind: Kind, path: string, draft: Draft) {
  const response = await write(kind, path, draft, true);
  const warnings = [...(response.headers.get("Warning") ?? "").matchAll(/299 - "((?:[^"\\]|\\.)*)"/g)];
  return {
    result: editable(kind, await response.text()),
    warnings: warnings.map(([, text = ""]) => text.replace(/\\(.)/g, "$1")),
  };
}

export const hunks = (before: string, after: string) =>
  structuredPatch("", "", before, after, "", "", { context: 3 }).hunks;

export interface Rebased {
  /** The draft on the newer version, with each conflict decided for one side. */
  drafts: Record<Side, Draft>;
  /** The fields that both have changed. Without any, both drafts are equal. */
  conflicts: string[];
}

/** Repeats the draft's changes on a newer version, field by field. */
export function rebase(kind: Kind, { base, text }: Draft, latest: string): Rebased {
  const isSecret = kind.id === "secrets";
  const treeOf = (draft: Draft) => parse(storable(kind, draft));
  const merge = (winner: Side) => {
    const merger = new Merger(winner, !isSecret);
    const [was, mine, theirs] = [
      treeOf({ base, text: base }),
      treeOf({ base, text }),
      treeOf({ base: latest, text: latest }),
    ];
    mine.contents =
      merger.merge(was.contents ?? undefined, mine.contents ?? undefined, theirs.contents ?? undefined) ?? null;
    return {
      draft: { base: latest, text: isSecret ? withText(print(mine)) : print(mine) },
      conflicts: merger.conflicts,
    };
  };
  const { draft, conflicts } = merge("mine");
  return { drafts: { mine: draft, theirs: merge("theirs").draft }, conflicts };
}
