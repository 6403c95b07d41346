import { count, sentence } from "../data/format";
import { type Finding, findingHref } from "../data/report";
import { Badge, Folded } from "./basics";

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

export function Title({ finding: f }: { finding: Finding }) {
  const text = f.subject === "cluster" ? sentence(f.message) : `${f.subject}: ${f.message}`;
  const href = findingHref(f);
  return href ? <a href={href}>{text}</a> : text;
}

/** Each cause is one row, with its symptoms folded below it. */
export function Findings({ findings }: { findings: Finding[] }) {
  const failures = findings.filter((f) => f.status === "failed").length;
  return (
    <Folded items={findings} first={Math.min(Math.max(failures, 4), 10)}>
      {(f) => (
        <li key={f.key} class={`finding ${f.planned ? "unknown" : f.status}`}>
          <Badge tone={f.planned ? "unknown" : f.status}>{f.planned ? "planned" : f.status}</Badge>
          <div>
            <p class="title">
              <Title finding={f} />
            </p>
            {f.effect && <p>{sentence(f.effect)}</p>}
            {f.detail && <p class="message muted">{f.detail}</p>}
            <Remedy text={f.remedy} />
            {!!f.symptoms?.length && (
              <details class="symptoms">
                <summary>{count(f.symptoms.length, "symptom")}</summary>
                {f.symptoms.map((symptom) => (
                  <div key={symptom.key} class={symptom.status}>
                    <Title finding={symptom} />
                    {symptom.detail && <p class="message muted">{symptom.detail}</p>}
                  </div>
                ))}
              </details>
            )}
          </div>
          <small class="muted">{f.check}</small>
        </li>
      )}
    </Folded>
  );
}
