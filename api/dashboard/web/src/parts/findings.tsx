import { useState } from "preact/hooks";
import { some } from "../data/format";
import { groupBy, severity } from "../data/health";
import type { Finding } from "../data/types";
import { Badge } from "./basics";

const folded = 3;

/** Joins findings with the same cause, and puts the worst first. */
export function problemsOf(findings: Finding[]): Finding[] {
  const groups = groupBy(
    findings.filter((f) => f.status !== "ok"),
    (f) => f.status + f.message + f.remedy,
  );
  return [...groups.values()]
    .map((group) => ({
      ...group[0],
      check: some([...new Set(group.map((f) => f.check))]),
      subject: some([...new Set(group.map((f) => f.subject))]),
    }))
    .sort((a, b) => severity[a.status] - severity[b.status]);
}

export function Findings({ problems }: { problems: Finding[] }) {
  const [all, setAll] = useState(false);
  if (problems.length === 0) return null;
  return (
    <ul class="card rows">
      {problems.slice(0, all ? undefined : folded).map((f) => (
        <li key={f.subject + f.message}>
          <Badge tone={f.status}>{f.status}</Badge>
          <div>
            <p>
              <strong>{f.href ? <a href={f.href}>{f.message}</a> : f.message}</strong>
            </p>
            <p class="muted">
              Remedy:{" "}
              {f.remedy
                ?.split(/(`[^`]+`|--[a-z-]+)/)
                .map((part, i) => (i % 2 ? <code key={part}>{part.replaceAll("`", "")}</code> : part))}
            </p>
          </div>
          <small class="muted">
            {f.check} · {f.subject}
          </small>
        </li>
      ))}
      {problems.length > folded && (
        <li>
          <button type="button" class="plain" aria-expanded={all} onClick={() => setAll(!all)}>
            {all ? "Show fewer" : `Show all ${problems.length}`}
          </button>
        </li>
      )}
    </ul>
  );
}
