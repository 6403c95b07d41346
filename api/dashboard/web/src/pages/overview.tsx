import { useMemo, useState } from "preact/hooks";
import { refusalOf, useAccess } from "../data/access";
import { denied, json, proxied, sleep } from "../data/client";
import { useCollection } from "../data/collection";
import { count } from "../data/format";
import { machineFindings, toneOf } from "../data/health";
import { nodeKind, podKind } from "../data/kinds";
import { usePoll } from "../data/poll";
import { href } from "../data/route";
import type { ClusterStatus, Finding } from "../data/types";
import { findingOf, useWorkloads } from "../data/workloads";
import { Notice, Section } from "../parts/basics";
import { Findings, problemsOf } from "../parts/findings";
import { Servers } from "../parts/servers";
import { Workers } from "../parts/workers";
import { WorkloadCard } from "../parts/workloads";

const maxCards = 8;

/** Doctor probes disks and the network, so it runs only when the situation changes, and every five minutes. */
function useDoctor(situation: string) {
  return usePoll(situation, 300_000, async (signal) => {
    await sleep(500); // changes come in bursts
    return { findings: await json<Finding[]>("/local/doctor", { signal, timeout: 0 }), at: new Date() };
  });
}

export function Overview({ namespace, stale }: { namespace: string; stale?: Error }) {
  const { value: status, error } = usePoll<ClusterStatus>(proxied ? "/local/status" : "/shepherd/v1/status", 2000);
  const nodes = useCollection(nodeKind, "", { includeObject: "Object" });
  const pods = useCollection(podKind, namespace);
  // The choice of a namespace must not hide an outage in another.
  const health = useWorkloads(useAccess().can("list", podKind) ? "" : namespace);
  const workloads = health.value?.workloads ?? [];
  const chosen = workloads.filter((w) => !namespace || w.namespace === namespace);
  const [run, setRun] = useState(0);
  const machines = machineFindings(status, nodes.rows, stale);
  const examines = proxied && !denied(error);
  const situation = [
    run,
    !error,
    status?.leader,
    status?.servers?.map((s) => s.reaches),
    nodes.rows.length,
    machines.map((f) => f.subject),
  ];
  const doctor = useDoctor(examines && (status || error) ? JSON.stringify(situation) : "");
  // The live report replaces doctor's findings about workloads.
  const all = doctor.value?.findings.filter((f) => f.check !== "workload") ?? [];
  const examined = all.filter((f) => !(f.status === "unknown" && refusalOf(f.message)));
  const refused = all.length - examined.length;
  const reported = new Set(examined.filter((f) => f.status === "failed").map((f) => f.check + f.subject));
  const notReady = useMemo(() => pods.rows.filter((pod) => toneOf(pod) !== "ok"), [pods.rows]);
  const problems = problemsOf([
    ...machines.filter((f) => !reported.has(f.check + f.subject)),
    ...workloads.filter((w) => w.cause).map(findingOf),
    ...examined,
  ]);

  const failures = problems.filter((f) => f.status === "failed").length;
  const headline = () => {
    if (status ? !error && !status.leader : machines[0]?.check === "quorum") return "The cluster has no leader";
    if (stale) return "The cluster’s state is unknown";
    const down = workloads.filter((w) => w.health === "Down").length;
    const others = failures > down ? `, and ${count(failures - down, "more problem")} to fix` : "";
    if (down) return `${count(down, "workload")} ${down === 1 ? "is" : "are"} down${others}`;
    if (failures) return `${count(failures, "problem")} to fix`;
    if (problems.length) return `Running, with ${count(problems.length, "thing")} to check`;
    const errors = [error, nodes.error, pods.error, health.error, doctor.error];
    if (errors.some((e) => e && !denied(e))) return "Some checks could not run";
    if ((examines && !doctor.value) || (!health.value && !health.error)) return "Checking the cluster…";
    const complete = examines && pods.loaded && !errors.some(Boolean) && !refused && !health.value?.forbidden;
    return complete ? "All checks passed" : "No problems in what you can see";
  };
  const completed = notReady.filter((pod) => pod.cells.Status === "Completed").length;
  const missing = chosen.reduce((sum, w) => sum + (w.missing ?? 0), 0);
  const active = chosen.filter((w) => w.health !== "Idle");
  const summary = [
    status && `${status.members.filter((m) => m.healthy).length} of ${count(status.members.length, "server")} healthy`,
    nodes.loaded &&
      `${nodes.rows.filter((n) => n.cells.Status?.startsWith("Ready")).length} of ${count(nodes.rows.length, "worker")} ready`,
    pods.loaded &&
      `${(pods.rows.length - notReady.length).toLocaleString("en")} of ${count(pods.rows.length - completed + missing, "pod")} ready${namespace && ` in ${namespace}`}`,
  ];
  const progress = doctor.value ? (
    <>
      {count(examined.filter((f) => f.status === "ok").length, "check")} passed at{" "}
      {doctor.value.at.toLocaleTimeString()} · {refused > 0 && `${refused} need more permissions · `}
      <button type="button" class="plain" onClick={() => setRun(run + 1)}>
        Check again
      </button>
    </>
  ) : (
    "Checking disks, network, DNS and certificates…"
  );
  return (
    <>
      <header>
        <div>
          <h1 class={failures ? "toned failed" : undefined}>{headline()}</h1>
          <p class="muted">{summary.filter(Boolean).join(" · ")}</p>
        </div>
      </header>
      <Section
        title="Findings"
        aside={
          examines
            ? progress
            : proxied
              ? "Your role does not include the checks of servers and nodes"
              : "Checks of disks, network and DNS need sheepctl ui"
        }
      >
        <Notice error={doctor.error} loaded={doctor.value && true} />
        {!denied(health.error) && <Notice error={health.error} loaded={health.value && true} />}
        <Findings problems={problems} />
      </Section>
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
        <Workers nodes={nodes.rows} pods={pods.rows} />
      </Section>
    </>
  );
}
