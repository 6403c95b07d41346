// What the live data alone shows to be wrong. It needs no doctor run and no more permissions.
import type { Row } from "./collection";
import type { ClusterStatus, Finding, Tone } from "./types";
import { healthTones } from "./workloads";

export const severity: Record<Tone, number> = { failed: 0, warning: 1, unknown: 2, ok: 3 };

export function toneOf({ cells: { Status = "", Ready = "", Health = "" } }: Row): Tone {
  if (Object.hasOwn(healthTones, Health)) return healthTones[Health as keyof typeof healthTones];
  return Status === "Running" && /^(\d+)\/(?!\1$)/.test(Ready) ? "warning" : toneOfStatus(Status);
}

export function toneOfStatus(status: string): Tone {
  if (/^(Running|Ready|Active|Bound|Available|Complete)$/.test(status)) return "ok";
  if (status.startsWith("Unreachable")) return "failed";
  if (
    /Err|BackOff|Fail|Invalid|Killed|Evicted|Lost|NotReady|Unknown|Exceeded|Cannot|OutOf|ExitCode|Signal/.test(status)
  )
    return "failed";
  return /Pending|Creating|Init|Scheduling/.test(status) ? "warning" : "unknown";
}

export function groupBy<T, K>(items: T[], key: (item: T) => K) {
  const groups = new Map<K, [T, ...T[]]>();
  for (const item of items) {
    const name = key(item);
    const group = groups.get(name);
    if (group) group.push(item);
    else groups.set(name, [item]);
  }
  return groups;
}

/** A user who may not read the status learns of a missing leader from the error of a failed read. */
export function machineFindings(status: ClusterStatus | undefined, nodes: Row[], stale?: Error): Finding[] {
  const findings: Finding[] = [];
  const add = (check: string, subject: string, message: string, remedy?: string) =>
    findings.push({ status: "failed", check, subject, message, remedy });
  if (status && !status.leader) add("quorum", "cluster", "there is no leader", status.message);
  if (!status && stale?.message.includes("no leader")) add("quorum", "cluster", "there is no leader", stale.message);
  for (const m of status?.members ?? []) {
    if (!m.healthy)
      add(
        "server",
        `server/${m.name}`,
        m.detail ?? "not healthy",
        "check its links, and on its machine: journalctl -u shepherd-server",
      );
  }
  for (const { object } of nodes) {
    for (const c of object.status?.conditions ?? []) {
      const [cause, remedy = "on the node: journalctl -u shepherd-agent"] = (c.message ?? "").split(". Remedy: ");
      const problem = c.reason === "AgentFoundProblem" || /(Pressure|Unavailable)$/.test(c.type);
      const subject = `node/${object.metadata.name}`;
      if (c.type === "Ready" && c.status !== "True") add("node", subject, `not Ready: ${cause}`, remedy);
      else if (c.type === "Unreachable" && c.status === "True")
        add("node", subject, `unreachable: ${cause}`, "check the machine’s power and network");
      else if (problem && c.status === "True") add("node", subject, `${c.type}: ${cause}`, remedy);
    }
  }
  return findings;
}
