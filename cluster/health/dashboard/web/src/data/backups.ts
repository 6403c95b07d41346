// The cluster's backups as points in time, and the commands that restore them.
import { asError, denied, json, proxied } from "./client";
import { groupBy } from "./health";
import { usePoll } from "./poll";

export const backupsPath = "/shepherd/v1/backups";

export interface Target {
  server: string;
  kind: string;
  location: string;
  newest?: string;
  error?: string;
  overdue?: boolean;
}

/** A backup of the cluster's objects, in one location. */
export interface Copy {
  name: string;
  created: string;
  bytes: number;
  kind: "local" | "directory" | "s3" | "backup-dir";
  server?: string;
  location: string;
}

export interface Report {
  summary: string;
  schedule: {
    intervalNanos: number;
    keep: number;
    keepDays?: number;
    keepWeeks?: number;
    target?: string;
    endpoint?: string;
    volumes?: boolean;
  };
  /** The servers that did not respond. Their targets and backups are missing. */
  silent?: string[];
  targets: Target[];
  backups: Copy[];
  problems: { failed?: boolean; subject: string; message: string; remedy: string }[];
}

export interface VolumeBackup {
  namespace: string;
  claim: string;
  time: string;
  snapshot: string;
  bytes: number;
  dump?: boolean;
}

/** Has a problem, as a sentence, if the backups of volumes cannot be listed. */
export interface Catalog {
  backups: VolumeBackup[];
  problem?: string;
}

export const useBackups = () => usePoll<Report>(proxied ? "/local/backups" : backupsPath, 30_000);

/** Each request lists the target, so a failure is not retried early. */
export function useCatalog() {
  const forAdministrators = "Claims are listed only through sheepctl ui, with an administrator’s kubeconfig.";
  return usePoll("catalog", 60_000, async (signal): Promise<Catalog> => {
    if (!proxied) return { backups: [], problem: forAdministrators };
    try {
      return { backups: (await json<VolumeBackup[] | null>("/shepherd/v1/volume-backups/catalog", { signal })) ?? [] };
    } catch (error) {
      const problem = denied(error) ? forAdministrators : `The claims cannot be listed: ${asError(error).message}`;
      return { backups: [], problem };
    }
  }).value;
}

export interface Point {
  /** A whole second just after its backups, in milliseconds. */
  time: number;
  /** Empty if only volumes were saved then. */
  copies: Copy[];
  /** The claims that were saved then. */
  claims: VolumeBackup[];
  /** For other claims, a restore to this point takes these earlier backups. */
  older: VolumeBackup[];
}

/** The longest pause between the backups of one round. Each server and each node saves by itself. */
const roundPause = 10 * 60_000;

export const nameOf = (b: VolumeBackup) => `${b.namespace}/${b.claim}`;

export function placeOf({ kind, server = "" }: Copy) {
  return { local: server, s3: "the bucket", directory: "the target directory", "backup-dir": "the backup-dir" }[kind];
}

/** Returns the rounds of backups, the oldest first. A round has one backup of each location and claim. */
function roundsOf(copies: Copy[], volumes: VolumeBackup[]) {
  const saved = [
    ...copies.map((c) => ({ at: Date.parse(c.created), source: placeOf(c), copies: [c], claims: [] })),
    ...volumes.map((b) => ({ at: Date.parse(b.time), source: nameOf(b), copies: [], claims: [b] })),
  ].sort((a, b) => a.at - b.at);
  const rounds: Point[] = [];
  const sources = new Set<string>();
  // The option --at takes seconds, so it cannot part the backups of one second, nor those at a round's time.
  for (const [second, batch] of groupBy(saved, ({ at }) => 1000 * Math.floor(at / 1000))) {
    let round = rounds.at(-1);
    const repeats = batch.some(({ source }) => sources.has(source));
    if (!round || second - round.time > roundPause || (repeats && second > round.time)) {
      round = { time: second, copies: [], claims: [], older: [] };
      rounds.push(round);
      sources.clear();
    }
    round.time = second + 1000;
    for (const { source, copies, claims } of batch) {
      sources.add(source);
      round.copies.push(...copies);
      round.claims.push(...claims);
    }
  }
  return rounds;
}

/** Returns the points in time, the newest first. */
export function pointsOf(report: Report, volumes: VolumeBackup[]): Point[] {
  // Each server that reaches a shared directory lists its files.
  const idOf = (copy: Copy) => `${placeOf(copy)} ${copy.name}`;
  const distinct = [...new Map(report.backups.map((copy) => [idOf(copy), copy])).values()];
  const maxAge = report.schedule.intervalNanos / 1e6 + roundPause; // a claim with no newer backup may be deleted
  const latest = new Map<string, VolumeBackup>();
  const byName = (a: VolumeBackup, b: VolumeBackup) => nameOf(a).localeCompare(nameOf(b));
  const rounds = roundsOf(distinct, volumes).map((round) => {
    for (const b of round.claims) latest.set(nameOf(b), b);
    const saved = new Set(round.claims);
    const last = [...latest.values()].sort(byName);
    const isRecent = (b: VolumeBackup) => round.time - Date.parse(b.time) <= maxAge;
    return {
      ...round,
      claims: last.filter((b) => saved.has(b)),
      older: last.filter((b) => !saved.has(b) && isRecent(b)),
    };
  });
  // A claim may be saved hours before the objects. That is no point of its own, if a later one has that backup.
  const listed = new Set(rounds.flatMap((round) => (round.copies.length > 0 ? round.older : [])));
  return rounds.filter((round) => round.copies.length > 0 || round.claims.some((b) => !listed.has(b))).reverse();
}

/** Quotes a word for a POSIX shell. */
const quote = (word: string) => (/^[\w@%+:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);

/** Names come from the target, so none may become a flag or a second command. */
function commandLine(subcommand: string, names: string[], flags: string[] = []) {
  const words = names.some((name) => name.startsWith("-")) ? [...flags, "--", ...names] : [...names, ...flags];
  return ["sheepctl", subcommand, ...words.map(quote)].join(" ");
}

const stamp = (ms: number) => new Date(ms).toISOString().replace(/\.\d+Z$/, "Z");

/** Without a time, the command takes the last state, which is newer than any backup. */
export const undoDeletion = (namespace: string) => commandLine("backup restore-namespace", [namespace]);

export function restoreNamespace(namespace: string, { time, copies: [first, ...others] }: Point) {
  // --at may pass over the schedule of the setting backup-dir, which has a passphrase of its own.
  const needsName = first && [first, ...others].every((copy) => copy.kind === "backup-dir");
  if (needsName) return commandLine("backup restore-namespace", [namespace, first.name]);
  return commandLine("backup restore-namespace", [namespace], ["--at", stamp(time)]);
}

/** Restores into a new claim, which works whether or not the old one exists. */
export function restoreClaim(b: VolumeBackup) {
  const snapshot = b.snapshot.slice(0, 8);
  const into = `${b.claim.slice(0, 240)}-${snapshot}`;
  return commandLine("backup restore-volume", [nameOf(b)], ["--at", snapshot, "--into", into]);
}

/** Prefers the copy that outlives the servers. */
export function restoreCluster(copies: [Copy, ...Copy[]], { endpoint }: Report["schedule"]) {
  const inBucket = copies.find((copy) => copy.kind === "s3");
  if (inBucket) {
    const flags = endpoint ? ["--s3-endpoint", endpoint] : [];
    return commandLine("cluster restore", [`${inBucket.location}/${inBucket.name}`, "MACHINES"], flags);
  }
  const local = copies.find((copy) => copy.kind === "local");
  const { server, location, name } = copies[0];
  const file = `${location.replace(`${server}:`, "")}/${name}`;
  return commandLine("cluster restore", [local?.name ?? file, "MACHINES"]);
}
