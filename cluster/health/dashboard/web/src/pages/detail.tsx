import { useAccess } from "../data/access";
import { useCollection } from "../data/collection";
import { drafts } from "../data/drafts";
import { apiPath, type Kind, plural, podKind } from "../data/kinds";
import { href, type Route } from "../data/route";
import { rolloutKinds, workloadKinds } from "../data/workloads";
import { Actions } from "../parts/actions";
import { Badge, Notice } from "../parts/basics";
import { DeletedPods } from "../parts/deleted";
import { Logs } from "../parts/logs";
import { Related } from "../parts/related";
import { Revisions } from "../parts/revisions";
import { Summary } from "../parts/summary";
import { PodShell } from "../parts/terminal";
import { WorkloadLogs } from "../parts/workloadlogs";
import { Yaml } from "../parts/yaml";

export function Detail({ kind, kinds, route }: { kind: Kind; kinds: Kind[]; route: Route }) {
  const fieldSelector = `metadata.name=${route.name?.replace(/[\\,=]/g, "\\$&")}`;
  const collection = useCollection(kind, route.namespace, { fieldSelector, includeObject: "Object" });
  const row = collection.rows.find((r) => r.object.metadata.name === route.name);
  const { can, known } = useAccess(route.namespace);
  const ofPod = (tab: string, allowed: boolean) => (kind.id === "pods" && allowed ? [tab] : []);
  const ownsPods = workloadKinds.includes(kind.id);
  const readsLogs = !known || can("get", podKind, "", "log");
  const deleted = (ownsPods || kind.id === "pods") && readsLogs && route.namespace && (
    <DeletedPods namespace={route.namespace} workload={`${kind.name.toLowerCase()}/${route.name}`} />
  );
  const tabs = [
    "Summary",
    ...ofPod("Logs", !known || can("get", kind, route.name, "log")),
    ...ofPod("Shell", can("create", kind, route.name, "exec")),
    ...(ownsPods && readsLogs ? ["Logs", "Deleted pods"] : []),
    ...(rolloutKinds.includes(kind.id) ? ["Revisions"] : []),
    "Related",
    "YAML",
  ];
  const hasDraft = drafts.has(apiPath(kind, route.namespace, route.name));
  const tab = tabs.find((t) => t === route.tab) ?? "Summary";
  return (
    <>
      <header>
        <div>
          <p class="muted">
            <a href={href({ kind: kind.id })}>{plural(kind)}</a>
            {route.namespace && ` / ${route.namespace}`}
          </p>
          <h1>{route.name}</h1>
          {row?.object.metadata.deletionTimestamp && <Badge tone="warning">Being deleted</Badge>}
          {kind.id === "deployments.apps" && row?.object.spec?.paused && <Badge tone="warning">Rollout paused</Badge>}
        </div>
        {row && <Actions kind={kind} object={row.object} />}
      </header>
      <Notice {...collection} />
      {collection.loaded && !row && <p class="card empty">This {kind.name} was deleted or never existed.</p>}
      {collection.loaded && !row && deleted}
      {row && (
        <>
          <nav class="tabs" aria-label="Views">
            {tabs.map((t) => (
              <a key={t} href={href({ ...route, tab: t })} aria-current={t === tab ? "page" : undefined}>
                {t}
              </a>
            ))}
          </nav>
          {tab === "Summary" && <Summary kind={kind} row={row} />}
          {tab === "Logs" && ownsPods && <WorkloadLogs kind={kind} workload={row.object} />}
          {tab === "Deleted pods" && deleted}
          {tab === "Revisions" && <Revisions kind={kind} workload={row.object} />}
          {tab === "Logs" && !ownsPods && <Logs key={row.object.metadata.uid} pod={row.object} route={route} />}
          {tab === "Shell" && <PodShell key={row.object.metadata.uid} pod={row.object} container={route.container} />}
          {tab === "Related" && <Related kinds={kinds} metadata={row.object.metadata} />}
        </>
      )}
      {(row ? tab === "YAML" : hasDraft) && (
        <Yaml kind={kind} metadata={row?.object.metadata ?? { name: route.name ?? "", namespace: route.namespace }} />
      )}
    </>
  );
}
