// The health of workloads. Package workloads judges it, for doctor too; the page only shows it.
import { usePoll } from "./poll";
import { objectHref } from "./route";
import type { Finding, Tone } from "./types";

export interface Workload {
  kind: string;
  resource: string;
  namespace: string;
  name: string;
  ready: number;
  desired: number;
  missing?: number;
  health: keyof typeof healthTones;
  summary: string;
  cause?: { reason: string; detail: string; remedy: string; pod?: string };
}

export const healthTones = {
  Down: "failed",
  Degraded: "warning",
  Failed: "warning",
  Starting: "unknown",
  Healthy: "ok",
  Idle: "unknown",
} satisfies Record<string, Tone>;

/** The kinds whose own columns do not say how they are. */
export const judgedKinds = [
  "deployments.apps",
  "statefulsets.apps",
  "daemonsets.apps",
  "cronjobs.batch",
  "replicationcontrollers",
];

/** A report reads all pods, so a large cluster is asked less often. */
const pause = (elapsed: number) => Math.min(Math.max(3000, 10 * elapsed), 30_000);

export function useWorkloads(namespace = "", wanted = true) {
  const path = `/ui/workloads?${new URLSearchParams({ namespace })}`;
  return usePoll<{ workloads: Workload[]; forbidden?: string[] }>(wanted ? path : "", pause);
}

export const workloadHref = (w: Workload) => objectHref(w.resource, w);

const verbs: Partial<Record<Workload["health"], string>> = {
  Down: "is down",
  Degraded: "is degraded",
  Failed: "has failed",
};

export function findingOf(w: Workload): Finding {
  return {
    check: "workload",
    subject: w.desired && w.health !== "Failed" ? `${w.kind} · ${w.ready}/${w.desired} ready` : w.kind,
    status: healthTones[w.health],
    message: `${w.namespace}/${w.name} ${verbs[w.health]}: ${w.cause?.reason}`,
    detail: w.cause?.detail,
    remedy: w.cause?.remedy,
    href: workloadHref(w),
  };
}
