// The cluster's record of its last 30 days. Package history describes the fields.

import { usePoll } from "./poll";
import type { Leads } from "./report";
import type { Tone } from "./types";

export interface Span {
  start: string;
  end?: string;
}

export interface HistoryEvent extends Span {
  id: string;
  kind:
    | "finding"
    | "leader"
    | "quorum"
    | "rollout"
    | "drill"
    | "command"
    | "namespace"
    | "deletion"
    | "edit"
    | "access"
    | "unknown";
  status: Tone;
  subject: string;
  check?: string;
  message: string;
  detail?: string;
  resource?: string;
  namespace?: string;
  name?: string;
  planned?: boolean;
  causedBy?: string;
  leads?: Leads;
  repeats?: number;
  user?: string;
  lostSeconds?: number;
}

export interface Incident extends Span {
  status: Tone;
  cause: HistoryEvent;
  affected?: string[];
  details?: HistoryEvent[];
}

export interface Axis {
  start: string;
  stepSeconds: number;
  steps: number;
}

/** null is unknown. */
export type Values = (number | null)[];

export interface SiteHistory {
  host: string;
  port?: number;
  resource: string;
  namespace: string;
  name: string;
  removed?: boolean;
  availability: number | null;
  upSeconds: number;
  downSeconds: number;
  unknownSeconds: number;
  up: number[];
  down: number[];
  requestsPerMinute: Values;
  errorsPerMinute: Values;
  latencyMillis: Values;
}

export interface NodeHistory {
  name: string;
  removed?: boolean;
  cpu: Values;
  memory: Values;
  disk: Values;
  /** Only a search for this node has them. CPU is in millicores, and memory in MiB. */
  largest?: { cpu?: WorkloadUsage[]; memory?: WorkloadUsage[] }[];
}

export interface WorkloadUsage {
  subject: string;
  amount: number;
}

export interface History {
  from: string;
  time: string;
  events: HistoryEvent[];
  incidents: Incident[];
  unknown: Required<Span>[];
  sites: SiteHistory[];
  nodes: NodeHistory[];
  bars: Axis;
  plots: Axis;
  partial?: boolean;
  warnings?: string[];
}

const pause = (usual: number) => Math.min(Math.max(10_000, 50 * usual), 60_000);

export const useHistory = (since: string, namespace: string, search = "") =>
  usePoll<History>(`/shepherd/v1/history?${new URLSearchParams({ since, namespace, search })}`, pause);

/** The start of a step, in milliseconds. */
export const timeOf = (axis: Axis, step: number) => Date.parse(axis.start) + step * axis.stepSeconds * 1000;

/** The start and the end, in milliseconds. What lasts ends with the report. */
export const endsOf = ({ start, end }: Span, { time }: History) =>
  [Date.parse(start), Date.parse(end ?? time)] as const;

/** What people have done, and has worked, is neither healthy nor a problem. */
export function toneOf({ planned, status }: Pick<HistoryEvent, "planned" | "status">) {
  return planned || status === "ok" ? "change" : status;
}

/** When the first thing in the range was observed, in milliseconds. */
export function beginningOf({ from, time, unknown: [first], events }: History) {
  const observed = first && Date.parse(first.start) <= Date.parse(from) ? first.end : from;
  return Math.min(Date.parse(observed), Date.parse(events[0]?.start ?? time));
}
