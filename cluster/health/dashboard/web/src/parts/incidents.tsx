import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { count, day, preciseDuration, second, sentence, some } from "../data/format";
import { endsOf, type History, type HistoryEvent, type Incident, type Span, toneOf } from "../data/history";
import { findingHref } from "../data/report";
import { Badge, Folded } from "./basics";
import type { Period } from "./lanes";
import { LeadList } from "./leads";

/** The incidents of a period, the newest first. */
export function Incidents({ history, period }: { history: History; period?: Period }) {
  const incidents = history.incidents
    .filter((incident) => {
      const [start, end] = endsOf(incident, history);
      return !period || (start <= period[1] && end >= period[0]);
    })
    .toReversed();
  if (incidents.length === 0) return <p class="card empty">No events found.</p>;
  return (
    <div class="past">
      <Folded items={incidents} first={period ? 30 : 10}>
        {(incident) => <IncidentRow key={incident.cause.id} incident={incident} history={history} />}
      </Folded>
    </div>
  );
}

function labelOf({ kind, status, planned }: Pick<HistoryEvent, "kind" | "status" | "planned">) {
  if (planned) return "planned";
  return kind === "finding" || status === "failed" ? status : kind;
}

function IncidentRow({ incident, history }: { incident: Incident; history: History }) {
  const { cause, status, affected = [], details = [] } = incident;
  const [open, setOpen] = useState(false);
  const summary = { kind: cause.kind, status, planned: cause.planned && status === "ok" };
  const subjectOf = (id?: string) => [cause, ...details].find((e) => e.id === id)?.subject;
  const [start] = endsOf(incident, history);
  const withLeads = cause.kind === "rollout" ? details.find((e) => e.leads) : cause;
  const toggle = details.length > 0 && (
    <span class="muted">
      {" · "}
      <button type="button" class="plain" aria-expanded={open} onClick={() => setOpen(!open)}>
        {open ? "Hide details" : count(details.length, "detail")}
      </button>
    </span>
  );
  return (
    <li class="incident">
      <time dateTime={incident.start}>
        <span class="muted">{day(start)}</span> {second(start)}
      </time>
      <Badge tone={toneOf(summary)}>{labelOf(summary)}</Badge>
      <div>
        <Description event={cause}>{affected.length === 0 && toggle}</Description>
        {affected.length > 0 && (
          <p class="muted">
            Affected {some(affected.map((subject) => subject.replace(/^host\//, "")))}
            {toggle}
          </p>
        )}
        <LeadList leads={withLeads?.leads} />
      </div>
      <Length span={incident} history={history} />
      {open && (
        <ul class="details">
          {details.map((e) => (
            <li key={e.id}>
              <time dateTime={e.start}>{timeAfter(start, Date.parse(e.start))}</time>
              <Badge tone={toneOf(e)}>{labelOf(e)}</Badge>
              <Description event={e} cause={subjectOf(e.causedBy)} />
              <Length span={e} history={history} />
            </li>
          ))}
        </ul>
      )}
    </li>
  );
}

/** A time, with its day if that is not the day of an earlier one. */
const timeAfter = (earlier: number, ms: number) =>
  day(earlier) === day(ms) ? second(ms) : `${day(ms)}, ${second(ms)}`;

function Length({ span, history }: { span: Span; history: History }) {
  const [start, end] = endsOf(span, history);
  return (
    <small class="muted">
      {end > start && <strong>{preciseDuration((end - start) / 1000)}</strong>}
      {span.end ? end - start >= 1000 && `, until ${timeAfter(start, end)}` : <strong> ongoing</strong>}
    </small>
  );
}

interface DescriptionProps {
  event: HistoryEvent;
  /** The subject of the event that has caused it. */
  cause?: string;
  children?: ComponentChildren;
}

function Description({ event: e, cause, children }: DescriptionProps) {
  const isDrill = e.lostSeconds !== undefined;
  const notes = [
    isDrill && `${e.lostSeconds} s lost`,
    isDrill && e.detail, // it says who has lost them
    e.repeats && `on and off, ${e.repeats + 1} times`,
    e.user && `by ${e.user.replace(/^shepherd:user:/, "")}`,
    !isDrill && e.detail,
    cause && `caused by ${cause}`,
  ].filter(Boolean);
  const link = findingHref(e);
  const alone = e.kind === "command" ? <code>{e.message}</code> : sentence(e.message);
  return (
    <p>
      {e.subject === "cluster" ? (
        alone
      ) : (
        <>
          <span class="title">{link ? <a href={link}>{e.subject}</a> : e.subject}</span> {e.message}
        </>
      )}
      {notes.length > 0 && <span class="muted"> · {notes.join(" · ")}</span>}
      {children}
    </p>
  );
}
