// What the live data alone shows to be wrong. It needs no doctor run and no more permissions.
import type { Row } from "./collection";
import { count, some } from "./format";
import { href, objectHref } from "./route";
import type { ClusterStatus, Finding, Tone } from "./types";

export const severity: Record<Tone, number> = { failed: 0, warning: 1, unknown: 2, ok: 3 };

export function toneOf({ cells: { Status = "", Ready = "" } }: Row): Tone {
  if (Status === "Running") return /^(\d+)\/(?!\1$)/.test(Ready) ? "warning" : "ok";
  if (/^(Ready|Active|Bound|Available|Complete)$/.test(Status)) return "ok";
  if (Status.startsWith("Unreachable")) return "failed";
  if (
    /Err|BackOff|Fail|Invalid|Killed|Evicted|Lost|NotReady|Unknown|Exceeded|Cannot|OutOf|ExitCode|Signal/.test(Status)
  )
    return "failed";
  return /Pending|Creating|Init|Scheduling/.test(Status) ? "warning" : "unknown";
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

export function machineFindings(status: ClusterStatus | undefined, nodes: Row[]): Finding[] {
  const findings: Finding[] = [];
  const add = (check: string, subject: string, message: string, remedy?: string) =>
    findings.push({ status: "failed", check, subject, message, remedy });
  if (status && !status.leader) add("quorum", "cluster", "there is no leader", status.message);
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

const startupGrace = 30_000;
const remedies: [RegExp, string][] = [
  [/Image/, "check the image name and pull secret, or import the image: sheepctl image import"],
  [/OOM/, "raise the container's memory limit"],
  [/Config/, "check the ConfigMaps and Secrets that the pod refers to"],
  [/Crash|^Error/, "read the log of the container's previous run"],
  [/Pending/, "the pod's events say what it waits for: a node with capacity, a volume or a toleration"],
  [/Running/, "check the readiness probe and the container's log"],
];

export function podFindings(pods: Row[]): Finding[] {
  const overdue = (pod: Row) => Date.now() - Date.parse(pod.object.metadata.creationTimestamp ?? "") > startupGrace;
  const troubled = pods.filter((pod) => toneOf(pod) === "failed" || (toneOf(pod) === "warning" && overdue(pod)));
  return [...groupBy(troubled, (pod) => pod.cells.Status ?? "")].map(([status, group]) => ({
    check: "pods",
    status: toneOf(group[0]),
    subject: some(group.map((pod) => pod.key)),
    message: `${count(group.length, "pod")}: ${status === "Running" ? "running, but not ready" : status}`,
    remedy: remedies.find(([pattern]) => pattern.test(status))?.[1] ?? "read the pod's events",
    href:
      group.length === 1 || status === "Running"
        ? objectHref("pods", group[0].object.metadata)
        : href({ kind: "pods", search: status }),
  }));
}
