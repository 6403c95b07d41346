import { sentence, some } from "../data/format";
import { groupBy, severity } from "../data/health";
import type { Finding } from "../data/types";
import { Badge, Folded } from "./basics";

/** Among findings of one severity, causes come before their effects. Other checks follow these. */
const precedence = [
  "quorum",
  "pending",
  "server",
  "node",
  "server-links",
  "disk-space",
  "pod-network",
  "dns",
  "workload",
];

function rank({ check }: Finding) {
  const i = precedence.indexOf(check);
  return i < 0 ? precedence.length : i;
}

/** Joins findings with the same cause, and puts the worst first. */
export function problemsOf(findings: Finding[]): Finding[] {
  const sorted = findings
    .filter((f) => f.status !== "ok")
    .sort((a, b) => severity[a.status] - severity[b.status] || rank(a) - rank(b));
  return [...groupBy(sorted, (f) => f.status + f.message + f.remedy + f.href).values()].map((group) => ({
    ...group[0],
    check: some([...new Set(group.map((f) => f.check))]),
    subject: some([...new Set(group.map((f) => f.subject))]),
  }));
}

/** Commands stand between backquotes. */
export function Remedy({ text }: { text?: string }) {
  if (!text) return null;
  return (
    <p class="muted">
      Remedy:{" "}
      {text
        .split(/(`[^`]+`|--[a-z-]+)/)
        .map((part, i) => (i % 2 ? <code key={part}>{part.replaceAll("`", "")}</code> : part))}
    </p>
  );
}

const titleOf = (f: Finding) => (f.subject === "cluster" ? sentence(f.message) : `${f.subject}: ${f.message}`);

export function Findings({ problems }: { problems: Finding[] }) {
  const failures = problems.filter((f) => f.status === "failed").length;
  return (
    <Folded items={problems} first={Math.min(Math.max(failures, 4), 10)}>
      {(f) => (
        <li key={f.subject + f.message} class={`finding ${f.status}`}>
          <Badge tone={f.status}>{f.status}</Badge>
          <div>
            <p class="title">{f.href ? <a href={f.href}>{f.message}</a> : titleOf(f)}</p>
            {f.detail && <p class="message">{f.detail}</p>}
            <Remedy text={f.remedy} />
          </div>
          <small class="muted">{f.check === "workload" ? f.subject : f.check}</small>
        </li>
      )}
    </Folded>
  );
}
