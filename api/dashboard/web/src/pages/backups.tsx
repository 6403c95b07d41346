import { codeOf, proxied } from "../data/client";
import { ago, bytes, count, duration, sentence, some } from "../data/format";
import { groupBy } from "../data/health";
import { usePoll } from "../data/poll";
import type { Finding } from "../data/report";
import type { Tone } from "../data/types";
import { Badge, Facts, Folded, Notice, Section } from "../parts/basics";
import { Findings } from "../parts/findings";

export const backupsPath = "/shepherd/v1/backups";

interface Target {
  server: string;
  kind: string;
  location: string;
  newest?: string;
  error?: string;
  overdue?: boolean;
}

interface Report {
  summary: string;
  schedule: { intervalNanos: number; keep: number; target?: string };
  targets: Target[];
  backups: { name: string; created: string; revision: number; bytes: number; location: string }[];
  problems: { failed?: boolean; subject: string; message: string; remedy: string }[];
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

export function Backups() {
  const { value: report, error } = usePoll<Report>(proxied ? "/local/backups" : backupsPath, 30_000);
  return (
    <>
      <header>
        <div>
          <h1>Backups</h1>
          {report && <p class="muted">{sentence(report.summary)}</p>}
        </div>
      </header>
      {codeOf(error) === 404 ? (
        <p class="card empty">This server runs an older version, which does not list backups.</p>
      ) : (
        <Notice error={error} loaded={!!report} />
      )}
      {report && <Details {...report} />}
    </>
  );
}

function Details({ schedule, targets, backups, problems }: Report) {
  const scheduled = schedule.intervalNanos > 0;
  return (
    <>
      <Findings findings={findingsOf(problems)} />
      <div class="card padded">
        <Facts
          facts={[
            ["Schedule", scheduled ? `Every ${duration(schedule.intervalNanos / 1e9)}` : "Off"],
            ["Retention", scheduled && count(schedule.keep, "backup")],
            ["Target", schedule.target],
            ["Newest", ago(backups[0]?.created) || "None"],
          ]}
        />
        <p class="muted">
          A backup holds the cluster’s objects, and the data in volumes only if the schedule has <code>--volumes</code>.{" "}
          <code>sheepctl backup verify</code> tests one, and <code>sheepctl backup save FILE</code> downloads a new one.
        </p>
      </div>
      {targets.length > 0 && (
        <Section title="Locations">
          <div class="grid">
            {targets.map((target) => {
              const [tone, state] = stateOf(target);
              return (
                <article key={target.server + target.location} class={`card padded tight marked ${tone}`}>
                  <header>
                    <h3>{target.kind === "s3" ? `S3, from ${target.server}` : target.server}</h3>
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
      <Section title="Stored backups" aside={backups.length || "None yet"}>
        <Folded items={backups} first={12}>
          {(b) => (
            <li key={b.location + b.name}>
              <strong title={new Date(b.created).toLocaleString()}>{ago(b.created)}</strong>
              <div>
                <code>{b.name}</code>
                <p class="muted">{b.location}</p>
              </div>
              <small class="muted">
                {bytes(b.bytes)} · revision {b.revision}
              </small>
            </li>
          )}
        </Folded>
      </Section>
    </>
  );
}
