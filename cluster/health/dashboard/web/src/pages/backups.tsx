import { useMemo } from "preact/hooks";
import {
  type Catalog,
  pointsOf,
  type Report,
  type Target,
  undoDeletion,
  useBackups,
  useCatalog,
} from "../data/backups";
import { ago, count, duration, sentence, some } from "../data/format";
import { groupBy } from "../data/health";
import type { Finding } from "../data/report";
import type { Tone } from "../data/types";
import { Badge, Facts, Notice, Section } from "../parts/basics";
import { Findings } from "../parts/findings";
import { KeptIn } from "../parts/kept";
import { Points } from "../parts/points";

function titleOf({ kind, server }: Target) {
  if (kind === "local") return server;
  return `${kind === "s3" ? "Bucket" : sentence(kind)}, from ${server}`;
}

function stateOf({ error, overdue, newest }: Target): [Tone, string] {
  if (error) return ["failed", "Failing"];
  if (overdue) return ["failed", "Overdue"];
  return newest ? ["ok", "Current"] : ["unknown", "Empty"];
}

/** Joins a problem that several servers have, and puts failures first. */
const findingsOf = (problems: Report["problems"]): Finding[] =>
  [
    ...groupBy(
      problems.toSorted((a, b) => Number(!a.failed) - Number(!b.failed)),
      (p) => p.message + p.remedy,
    ),
  ].map(([key, group]) => ({
    ...group[0],
    key,
    check: "backup",
    subject: some([...new Set(group.map((p) => p.subject))]),
    status: group[0].failed ? "failed" : "warning",
  }));

export function Backups({ namespace }: { namespace: string }) {
  const { value: report, error } = useBackups();
  const catalog = useCatalog();
  return (
    <>
      <header>
        <div>
          <h1>Backups</h1>
          {report && <p class="muted">{sentence(report.summary)}</p>}
        </div>
      </header>
      <Notice error={error} loaded={!!report} />
      <KeptIn namespace={namespace} />
      {report && <Details report={report} catalog={catalog} namespace={namespace} />}
    </>
  );
}

function Advice({ scheduled, volumes, namespace }: { scheduled: boolean; volumes?: boolean; namespace: string }) {
  const advice = [
    !scheduled && ["sheepctl backup schedule --interval 6h", "turns the schedule on"],
    scheduled && !volumes && ["sheepctl backup schedule --volumes --to TARGET", "adds the data in volumes"],
    scheduled && [undoDeletion(namespace || "NAMESPACE"), "undoes a deletion of the last 7 days, with the last data"],
    scheduled && ["sheepctl backup verify", "tests the newest backup"],
    ["sheepctl backup save FILE", "downloads a new backup of the objects"],
  ].filter((line) => !!line);
  return (
    <div class="muted">
      {advice.map(([command, effect]) => (
        <p key={command}>
          <code>{command}</code> {effect}.
        </p>
      ))}
    </div>
  );
}

function retention({ keep, keepDays, keepWeeks }: Report["schedule"]) {
  const parts = [count(keep, "backup"), keepDays && count(keepDays, "day"), keepWeeks && count(keepWeeks, "week")];
  return parts.filter((part) => !!part).join(", ");
}

function Details({ report, catalog, namespace }: { report: Report; catalog?: Catalog; namespace: string }) {
  const { schedule, targets, backups, problems, silent = [] } = report;
  const points = useMemo(() => pointsOf(report, catalog?.backups ?? []), [report, catalog]);
  const scheduled = schedule.intervalNanos > 0;
  return (
    <>
      {silent.length > 0 && (
        <p role="status" class="notice warning">
          <strong>The backups on {silent.join(", ")} are not listed,</strong> because{" "}
          {silent.length === 1 ? "that server does" : "those servers do"} not respond.
        </p>
      )}
      <Findings findings={findingsOf(problems)} />
      <div class="card padded">
        <Facts
          facts={[
            ["Schedule", scheduled ? `Every ${duration(schedule.intervalNanos / 1e9)}` : "Off"],
            ["Retention", scheduled && retention(schedule)],
            ["Target", schedule.target],
            ["Volumes", schedule.volumes ? "Included" : "Not included"],
            ["Newest", ago(backups[0]?.created) || "None"],
          ]}
        />
        <Advice scheduled={scheduled} volumes={schedule.volumes} namespace={namespace} />
      </div>
      <Section title="Points in time" aside={catalog ? "In your time zone" : "Listing the claims…"}>
        {catalog?.problem && (schedule.volumes || schedule.target) && (
          <p role="status" class="notice warning">
            {catalog.problem}
          </p>
        )}
        {points.length === 0 && <p class="card empty">There is no backup yet.</p>}
        <Points points={points} report={report} namespace={namespace} />
      </Section>
      {targets.length > 0 && (
        <Section title="Locations">
          <div class="grid">
            {silent.map((server) => (
              <article key={server} class="card padded tight marked unknown">
                <header>
                  <h3>{server}</h3>
                  <Badge tone="unknown">Unknown</Badge>
                </header>
                <p class="muted">The server does not respond.</p>
              </article>
            ))}
            {targets.map((target) => {
              const [tone, state] = stateOf(target);
              return (
                <article key={target.server + target.location} class={`card padded tight marked ${tone}`}>
                  <header>
                    <h3>{titleOf(target)}</h3>
                    <Badge tone={tone}>{state}</Badge>
                  </header>
                  <code>{target.location}</code>
                  <p class="muted">{target.error ?? (target.newest && `The newest is from ${ago(target.newest)}.`)}</p>
                </article>
              );
            })}
          </div>
        </Section>
      )}
    </>
  );
}
