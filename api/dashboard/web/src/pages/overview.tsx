import { useMemo } from "preact/hooks";
import { denied, proxied } from "../data/client";
import { useCollection } from "../data/collection";
import { count, second } from "../data/format";
import { countPods, hasNoWorkload } from "../data/health";
import { nodeKind, podKind } from "../data/kinds";
import { usePoll } from "../data/poll";
import { type Report, useReport } from "../data/report";
import { href } from "../data/route";
import type { ClusterStatus } from "../data/types";
import { Notice, Section } from "../parts/basics";
import { Findings } from "../parts/findings";
import { Losses } from "../parts/losses";
import { Servers } from "../parts/servers";
import { SiteTile, siteKey } from "../parts/sites";
import { Workers } from "../parts/workers";
import { WorkloadCard } from "../parts/workloads";

const maxCards = 8;
const maxSites = 9;

const are = (n: number, noun: string) => `${count(n, noun)} ${n === 1 ? "is" : "are"}`;
const lacksLeader = (report?: Report) =>
  report?.findings.some((f) => f.key === "quorum:cluster" && f.status === "failed");

/** Sums up the report: what visitors feel comes first. */
function headline({ sites, workloads, findings, partial }: Report) {
  const failing = sites.filter((s) => s.status === "failed");
  const down = workloads.filter((w) => w.health === "Down").length;
  const failures = findings.filter((f) => f.status === "failed" && !f.planned).length;
  const others = findings.filter((f) => !f.planned).length;
  const only = failing.length === 1 && failing[0]?.host;
  const outages = [
    failing.length && `${only ? `${only} is` : are(failing.length, "site")} failing`,
    down && `${are(down, "workload")} down`,
  ].filter(Boolean);
  if (outages.length) return outages.join(", and ");
  if (failures) return `${count(failures, "problem")} to fix`;
  if (others) return `Running, with ${count(others, "thing")} to check`;
  if (findings.length) return "Running, with planned changes";
  return partial ? "No problems in what you can see" : "All checks passed";
}

export function Overview({ namespace, stale }: { namespace: string; stale?: Error }) {
  const { value: status, error } = usePoll<ClusterStatus>(proxied ? "/local/status" : "/shepherd/v1/status", 2000);
  const nodes = useCollection(nodeKind, "", { includeObject: "Object" });
  const pods = useCollection(podKind, namespace);
  // The choice of a namespace must not hide an outage in another.
  const { value: report, error: reportError } = useReport();
  const chosen = report?.workloads.filter((w) => !namespace || w.namespace === namespace) ?? [];
  const sites = report?.sites.filter((s) => !namespace || s.namespace === namespace || s.status === "failed") ?? [];
  const unowned = useMemo(() => pods.rows.filter(hasNoWorkload), [pods.rows]);
  const title = () => {
    // A user who may not see the servers learns it from the error of a failed read.
    if ((!reportError && lacksLeader(report)) || stale?.message.includes("no leader"))
      return "The cluster has no leader";
    if (stale) return "The cluster’s state is unknown";
    if (reportError) return "The checks could not run";
    return report ? headline(report) : "Checking the cluster…";
  };
  const failed = sites[0]?.status === "failed" || report?.findings.some((f) => f.status === "failed" && !f.planned);
  const active = chosen.filter((w) => w.health !== "Idle");
  const down = new Set(report?.machines.filter((m) => m.node && m.down).map((m) => m.name));
  const readyNodes = nodes.rows.filter((n) => n.cells.Status?.startsWith("Ready") && !down.has(n.object.metadata.name));
  const figures = countPods(chosen, unowned);
  const summary = [
    status && `${status.members.filter((m) => m.healthy).length} of ${count(status.members.length, "server")} healthy`,
    nodes.loaded && `${readyNodes.length} of ${count(nodes.rows.length, "worker")} ready`,
    pods.loaded &&
      report &&
      `${figures.ready.toLocaleString("en")} of ${count(figures.desired, "pod")} ready${namespace && ` in ${namespace}`}`,
  ];
  return (
    <>
      <header>
        <div>
          <h1 class={failed ? "toned failed" : undefined}>{title()}</h1>
          <p class="muted">{summary.filter(Boolean).join(" · ")}</p>
        </div>
      </header>
      <Notice error={reportError} loaded={report && true} />
      {sites.length > 0 && (
        <Section
          title="Sites"
          aside={
            <>
              {sites.filter((s) => s.status === "ok").length} of {sites.length} healthy ·{" "}
              <a href={href({ page: "sites" })}>All sites</a>
            </>
          }
        >
          <div class="grid wide">
            {sites.slice(0, maxSites).map((site) => (
              <SiteTile key={siteKey(site)} {...site} />
            ))}
          </div>
        </Section>
      )}
      {report && (
        <Section
          title="Findings"
          aside={`${count(report.passed.length, "check")} passed at ${second(Date.parse(report.time))}${report.partial ? " · Your role shows only a part of the cluster" : ""}`}
        >
          <Findings findings={report.findings} />
          {report.findings.length === 0 && !stale && !reportError && (
            <p class="card padded muted">Nothing needs your attention.</p>
          )}
        </Section>
      )}
      {!!report?.machines.length && (
        <Section title="What would the loss of each machine cost?">
          <Losses machines={report.machines} />
        </Section>
      )}
      {active.length > 0 && (
        <Section
          title="Workloads"
          aside={
            <>
              {active.filter((w) => w.health === "Healthy").length} of {active.length} healthy ·{" "}
              <a href={href({ page: "workloads" })}>All workloads</a>
            </>
          }
        >
          <div class="grid compact">
            {active.slice(0, maxCards).map((w) => (
              <WorkloadCard key={w.kind + w.namespace + w.name} workload={w} />
            ))}
          </div>
        </Section>
      )}
      {!denied(error) && (
        <Section title="Servers" aside={status?.leader && `${status.leader} leads in term ${status.term}`}>
          <Notice error={error} loaded={!!status} />
          {status && <Servers status={status} />}
        </Section>
      )}
      <Section title="Workers" aside="Each square is a pod">
        {!denied(nodes.error) && <Notice error={nodes.error} loaded={nodes.loaded || undefined} />}
        {denied(pods.error) ? (
          <p class="card empty">Choose a namespace that you have access to.</p>
        ) : (
          <Notice {...pods} />
        )}
        {nodes.loaded && nodes.rows.length === 0 && <p class="card empty">No worker has joined yet.</p>}
        <Workers nodes={nodes.rows} pods={pods.rows} report={report} />
      </Section>
    </>
  );
}
