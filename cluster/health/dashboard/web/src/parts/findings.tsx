import { ago, count, dayAndSecond, sentence } from "../data/format";
import { adviceOf, type Finding, findingHref } from "../data/report";
import { objectHref } from "../data/route";
import { Badge, Folded } from "./basics";
import { LeadList } from "./leads";

/** Commands stand between backquotes. */
export function WithCommands({ text }: { text: string }) {
  const parts = text.split(/(`[^`]+`|--[a-z-]+)/);
  return <>{parts.map((part, i) => (i % 2 ? <code key={part}>{part.replaceAll("`", "")}</code> : part))}</>;
}

export function Remedy({ text }: { text?: string }) {
  if (!text) return null;
  return (
    <p class="muted">
      Remedy: <WithCommands text={text} />
    </p>
  );
}

/** A long message ends with what a program has reported, which is no headline. */
function split({ message, detail }: Finding) {
  const end = message.length > 90 ? message.indexOf(": ") : -1;
  if (end < 0) return { head: message, detail };
  return { head: message.slice(0, end), detail: [message.slice(end + 2), detail].filter(Boolean).join(": ") };
}

function Detail({ finding }: { finding: Finding }) {
  const { detail } = split(finding);
  return detail ? (
    <p class="message">
      <WithPods text={detail} namespace={finding.namespace} />
    </p>
  ) : null;
}

/** Links the pods of a message about a site's errors. */
export function WithPods({ text, namespace }: { text: string; namespace?: string }) {
  const [, before, pods, after] = /^(.* that went to the pods? )([a-z0-9.-]+(?:, [a-z0-9.-]+)*)(.*)$/.exec(text) ?? [];
  if (!pods || !namespace) return text;
  return (
    <>
      {before}
      {pods.split(", ").map((name, i) => (
        <span key={name}>
          {i > 0 && ", "}
          <a href={objectHref("pods", { namespace, name })}>{name}</a>
        </span>
      ))}
      {after}
    </>
  );
}

const Since = ({ time }: { time?: string }) => (time ? `, since ${dayAndSecond(time)} (${ago(time)})` : null);

export const Inherited = ({ finding }: { finding: Finding }) =>
  finding.inherited ? <p class="muted">The previous leader has found this. It is not checked again yet.</p> : null;

export function Title({ finding: f }: { finding: Finding }) {
  const { head } = split(f);
  const text = f.subject === "cluster" ? sentence(head) : `${f.subject}: ${head}`;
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
            <Detail finding={f} />
            {f.effect && (
              <p class="muted">
                Effect: {f.effect}
                <Since time={f.since} />
              </p>
            )}
            <Inherited finding={f} />
            <LeadList leads={f.leads} />
            <Remedy text={adviceOf(f)} />
            {!!f.symptoms?.length && (
              <details class="symptoms">
                <summary>{count(f.symptoms.length, "symptom")}</summary>
                {f.symptoms.map((symptom) => (
                  <div key={symptom.key} class={symptom.status}>
                    <Title finding={symptom} />
                    <Detail finding={symptom} />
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
