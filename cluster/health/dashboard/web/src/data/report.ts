// The cluster's judgement of itself. Package findings makes it, for doctor and notifications too; the page only shows it.
import { useEffect, useState } from "preact/hooks";
import { useAccess } from "./access";
import { json } from "./client";
import { useCluster } from "./cluster";
import { podKind } from "./kinds";
import { type Polled, usePoll } from "./poll";
import { objectHref } from "./route";
import type { Tone } from "./types";
import type { Workload } from "./workloads";

export interface Finding {
  key: string;
  check: string;
  subject: string;
  resource?: string;
  namespace?: string;
  name?: string;
  status: Tone;
  message: string;
  detail?: string;
  effect?: string;
  remedy?: string;
  planned?: boolean;
  /** The previous leader has found it, and the new one has no evidence yet. */
  inherited?: boolean;
  causedBy?: string;
  since?: string;
  leads?: Leads;
  symptoms?: Finding[];
}

/** Where to look for a cause. None of it is proven. */
export interface Leads {
  /** The start of the problem, which parts changes from laterChanges. Earlier releases lack it. */
  began?: string;
  causeUnknown?: boolean;
  suspects?: Suspect[];
  changes?: Change[];
  laterChanges?: Change[];
  /** The objects whose regular edits are not among the changes. */
  periodic?: Lead[];
  seenSince?: string;
  /** With commands, advice is the rest of the finding's remedy. */
  commands?: string[];
  advice?: string;
  partial?: boolean;
}

export interface Lead {
  subject: string;
  resource?: string;
  namespace?: string;
}

export interface Suspect extends Lead {
  message: string;
  causedBy?: Suspect;
}

export interface Change extends Lead {
  time: string;
  by?: string;
  action: string;
  fields?: string[];
  moreFields?: boolean;
}

export interface Site {
  host: string;
  port?: number;
  kind: string;
  resource: string;
  namespace: string;
  name: string;
  addresses?: string[];
  services?: string[];
  https: boolean;
  status: Tone;
  summary: string;
  certificate?: { secret: string; issuer: string; hosts: string[] | null; notAfter: string; renewAt?: string };
  findings?: Finding[];
}

export interface Loss {
  kind: string;
  subject: string;
  message: string;
  lasting?: boolean;
}

export interface Machine {
  name: string;
  server?: boolean;
  node?: boolean;
  down?: boolean;
  /** It may have further losses. */
  unknown?: boolean;
  losses: Loss[] | null;
}

export interface VolumeCopy {
  node: string;
  primary?: boolean;
  state: string;
  percent?: number;
  down?: boolean;
}

export interface Volume {
  namespace: string;
  claim: string;
  bytes: number;
  status: Tone;
  copies: VolumeCopy[];
  compared?: string;
  findings?: Finding[];
}

export interface Fill {
  used: number;
  capacity: number;
}

export interface Claim {
  namespace: string;
  name: string;
  class?: string;
  node?: string;
  status: Tone;
  size: number;
  bytes?: Fill;
  lastBackup?: string;
  /** It is left out of the backups on purpose. */
  leftOut?: boolean;
}

/** The data of a deleted claim. */
export interface KeptVolume {
  namespace: string;
  claim: string;
  volume: string;
  node?: string;
  size: number;
  deleted: string;
  until: string;
  remedy: string;
  namespaceDeleted?: boolean;
}

/** Each list has the worst first. */
export interface Report {
  time: string;
  findings: Finding[];
  passed: Finding[];
  sites: Site[];
  workloads: Workload[];
  machines: Machine[];
  lostPods?: { namespace: string; name: string }[];
  volumes?: Volume[];
  claims?: Claim[];
  kept?: KeptVolume[];
  /** Those of a user who may not see all. */
  namespaces?: string[];
  nodes?: { name: string; status: Tone; usage?: { disks?: { bytes: Fill }[] } }[];
  /** The user may read only a part of the cluster. */
  partial?: boolean;
}

/** A large cluster is asked less often. The leader judges every five seconds in any case. */
const pause = (usual: number) => Math.min(Math.max(1000, 5 * usual), 5000);

/** After so many milliseconds without a response, the last report no longer counts as current. */
const lateAfter = 2000;

export class Late extends Error {
  constructor() {
    super("The checks take longer than usual. This is their last result.");
  }
}

async function readReport(path: string, signal: AbortSignal): Promise<Report> {
  const r = await json<Report>(path, { signal });
  const { findings, passed, sites, workloads, machines } = r; // an empty list may be null or absent
  return {
    ...r,
    findings: findings ?? [],
    passed: passed ?? [],
    sites: sites ?? [],
    workloads: workloads ?? [],
    machines: machines ?? [],
  };
}

/** While a response is overdue, the last report comes with the error Late. */
export function useReport(namespace = "", wanted = true): Polled<Report> {
  const path = `/shepherd/v1/findings?${new URLSearchParams({ namespace })}`;
  const { occasion, setLate } = useCluster();
  const [overdue, setOverdue] = useState<Late>();
  const load = async (signal: AbortSignal) => {
    const timer = setTimeout(() => setOverdue(new Late()), lateAfter);
    try {
      return await readReport(path, signal);
    } finally {
      clearTimeout(timer);
      if (!signal.aborted) setOverdue(undefined);
    }
  };
  const { value, error } = usePoll(wanted ? path : "", pause, load, occasion);
  const late = value && overdue;
  useEffect(() => {
    if (!late) return;
    setLate(true);
    return () => setLate(false);
  }, [late, setLate]);
  return { value, error: error ?? late };
}

/** Returns the namespaces of a user who may not list the pods of all, and otherwise undefined. */
export function useOwnNamespaces() {
  const { known, can } = useAccess();
  const isLimited = known && !can("list", podKind);
  return usePoll<Report>(isLimited ? "/shepherd/v1/findings?namespace=" : "", 60_000).value?.namespaces;
}

type About = Pick<Finding, "resource" | "namespace" | "name" | "subject">;

/** The object that a finding is about, if it has a page. */
export function objectOf({ resource, namespace, name, subject }: About) {
  if (resource && name) return { resource, namespace, name };
  return subject.startsWith("node/") ? { resource: "nodes", name: subject.slice("node/".length) } : undefined;
}

export function findingHref(finding: About) {
  const object = objectOf(finding);
  return object && objectHref(object.resource, object);
}

/** The findings about one object, and the causes of those. */
export const findingsAbout = (report: Report, resource: string, namespace: string | undefined, name: string) =>
  report.findings.filter((cause) =>
    [cause, ...(cause.symptoms ?? [])]
      .map(objectOf)
      .some((o) => o?.resource === resource && o.namespace === namespace && o.name === name),
  );

/** The remedy without the commands that the leads show. */
export const adviceOf = ({ leads, remedy }: Finding) => (leads?.commands ? leads.advice : remedy);
