import { useMemo, useState } from "preact/hooks";
import { denied, json, proxied, sleep } from "../data/client";
import { useCollection } from "../data/collection";
import { count } from "../data/format";
import { machineFindings, podFindings, toneOf } from "../data/health";
import { nodeKind, podKind } from "../data/kinds";
import { usePoll } from "../data/poll";
import type { ClusterStatus, Finding } from "../data/types";
import { Notice, Section } from "../parts/basics";
import { Findings, problemsOf } from "../parts/findings";
import { Servers } from "../parts/servers";
import { Workers } from "../parts/workers";

/** Doctor probes disks and the network, so it runs only when the situation changes, and every five minutes. */
function useDoctor(situation: string) {
  return usePoll(situation, 300_000, async (signal) => {
    await sleep(500); // changes come in bursts
    return { findings: await json<Finding[]>("/local/doctor", { signal, timeout: 0 }), at: new Date() };
  });
}

export function Overview({ namespace, stale }: { namespace: string; stale: boolean }) {
  const { value: status, error } = usePoll<ClusterStatus>(proxied ? "/local/status" : "/shepherd/v1/status", 2000);
  const nodes = useCollection(nodeKind, "", { includeObject: "Object" });
  const pods = useCollection(podKind, namespace);
  const [run, setRun] = useState(0);
  const machines = machineFindings(status, nodes.rows);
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
  const examined = doctor.value?.findings ?? [];
  const reported = new Set(examined.filter((f) => f.status === "failed").map((f) => f.check + f.subject));
  const notReady = useMemo(() => pods.rows.filter((pod) => toneOf(pod) !== "ok"), [pods.rows]);
  const problems = problemsOf([
    ...machines.filter((f) => !reported.has(f.check + f.subject)),
    ...podFindings(notReady),
    ...examined,
  ]);

  const headline = () => {
    const failures = problems.filter((f) => f.status === "failed").length;
    if (status && !error && !status.leader) return "The cluster has no leader";
    if (stale) return "The cluster’s state is unknown";
    if (failures) return `${count(failures, "problem")} to fix`;
    if (problems.length) return `Running, with ${count(problems.length, "thing")} to check`;
    const errors = [error, nodes.error, pods.error, doctor.error];
    if (errors.some((e) => e && !denied(e))) return "Some checks could not run";
    if (examines ? !doctor.value : !pods.loaded && !pods.error) return "Checking the cluster…";
    return examines && pods.loaded && !errors.some(Boolean) ? "All checks passed" : "No problems in what you can see";
  };
  const completed = notReady.filter((pod) => pod.cells.Status === "Completed").length;
  const summary = [
    status && `${status.members.filter((m) => m.healthy).length} of ${count(status.members.length, "server")} healthy`,
    nodes.loaded &&
      `${nodes.rows.filter((n) => n.cells.Status?.startsWith("Ready")).length} of ${count(nodes.rows.length, "worker")} ready`,
    pods.loaded &&
      `${(pods.rows.length - notReady.length).toLocaleString("en")} of ${count(pods.rows.length - completed, "pod")} ready${namespace && ` in ${namespace}`}`,
  ];
  const progress = doctor.value ? (
    <>
      {count(examined.filter((f) => f.status === "ok").length, "check")} passed at{" "}
      {doctor.value.at.toLocaleTimeString()} ·{" "}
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
          <h1>{headline()}</h1>
          <p class="muted">{summary.filter(Boolean).join(" · ")}</p>
        </div>
      </header>
      <Section
        title="Findings"
        aside={
          examines ? progress : `Checks of disks, network and DNS need ${proxied ? "more permissions" : "sheepctl ui"}`
        }
      >
        <Notice error={doctor.error} loaded={doctor.value && true} />
        <Findings problems={problems} />
      </Section>
      <Section title="Servers" aside={status?.leader && `${status.leader} leads in term ${status.term}`}>
        <Notice error={error} loaded={!!status} />
        {status && <Servers status={status} />}
      </Section>
      <Section title="Workers" aside="Each square is a pod">
        <Notice error={nodes.error} loaded={nodes.loaded || undefined} />
        <Notice {...pods} />
        {denied(pods.error) && <p class="muted">Choose a namespace that you have access to.</p>}
        {nodes.loaded && nodes.rows.length === 0 && <p class="card empty">No worker has joined yet.</p>}
        <Workers nodes={nodes.rows} pods={pods.rows} />
      </Section>
    </>
  );
}
