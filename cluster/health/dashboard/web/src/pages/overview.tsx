import { useMemo } from "preact/hooks";
import { denied } from "../data/client";
import { useCluster } from "../data/cluster";
import { useCollection } from "../data/collection";
import { count, second } from "../data/format";
import { headline } from "../data/headline";
import { countPods, hasNoWorkload } from "../data/health";
import { nodeKind, podKind } from "../data/kinds";
import { withLost } from "../data/pods";
import { type Site, useReport } from "../data/report";
import { href } from "../data/route";
import { Notice, Section } from "../parts/basics";
import { Findings } from "../parts/findings";
import { Losses } from "../parts/losses";
import { Servers } from "../parts/servers";
import { SiteTile, siteKey } from "../parts/sites";
import { Workers } from "../parts/workers";
import { WorkloadCard } from "../parts/workloads";

const maxCards = 8;
const maxSites = 9;

/** A site that was not checked is neither healthy nor unhealthy. */
function countSites(sites: Site[]) {
  const checked = sites.filter((s) => s.status !== "unknown");
  const parts = [
    checked.length > 0 && `${checked.filter((s) => s.status === "ok").length} of ${checked.length} healthy`,
    checked.length < sites.length && `${sites.length - checked.length} not checked`,
  ];
  return parts.filter(Boolean).join(" · ");
}

export function Overview({ namespace, stale }: { namespace: string; stale?: Error }) {
  const { value: status, error } = useCluster().status;
  const nodes = useCollection(nodeKind, "", { includeObject: "Object" });
  const pods = useCollection(podKind, namespace);
  // The choice of a namespace must not hide an outage in another.
  const { value: report, error: reportError } = useReport();
  const chosen = report?.workloads.filter((w) => !namespace || w.namespace === namespace) ?? [];
  const sites = report?.sites.filter((s) => !namespace || s.namespace === namespace || s.status === "failed") ?? [];
  const podRows = useMemo(() => withLost(pods.rows, report), [pods.rows, report]);
  const unowned = useMemo(() => podRows.filter(hasNoWorkload), [podRows]);
  const title = headline({ report, reportError, status: error ? undefined : status, stale });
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
          <h1 class={title.failed ? "toned failed" : undefined}>{title.text}</h1>
          <p class="muted">{summary.filter(Boolean).join(" · ")}</p>
        </div>
      </header>
      <Notice error={reportError} loaded={report && true} />
      {sites.length > 0 && (
        <Section
          title="Sites"
          aside={
            <>
              {countSites(sites)} · <a href={href({ page: "sites" })}>All sites</a>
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
          {report.findings.length === 0 && !stale && !reportError && !title.failed && (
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
        <Workers nodes={nodes.rows} pods={podRows} report={report} />
      </Section>
    </>
  );
}
