import { useAccess } from "../data/access";
import { ago } from "../data/format";
import type { Kind } from "../data/kinds";
import { changeCause, changes, isHeld, type Revision, rollBack, sameTemplate, useRevisions } from "../data/revisions";
import { objectHref } from "../data/route";
import type { KubeObject, Template } from "../data/types";
import { Badge, Facts, Notice } from "./basics";
import { AskAgain, Confirm, type Question } from "./confirm";

const maxChanges = 12;

export function Revisions({ kind, workload }: { kind: Kind; workload: KubeObject }) {
  const { revisions, loaded, error } = useRevisions(kind, workload);
  const { name, namespace } = workload.metadata;
  const { can } = useAccess(namespace);
  const paused = workload.spec?.paused;
  const held = revisions.find(isHeld);
  const state = (r: Revision, current: boolean) => {
    if (r === held) return <Badge tone="ok">Runs after the automatic rollback</Badge>;
    if (current && held) return <Badge tone="failed">In the spec, but rolled back</Badge>;
    return current && <Badge tone="unknown">Current</Badge>;
  };
  return (
    <div class="stack">
      <Notice error={error} loaded={loaded} />
      {loaded && revisions.length === 0 && <p class="card empty">No revisions yet.</p>}
      {paused && <p class="notice warning">The rollout is paused. Resume it before you roll back.</p>}
      {revisions.map((r, i) => {
        const { metadata, spec, status } = r.object;
        const current = sameTemplate(r.template, workload.spec?.template);
        const earlier = revisions[i + 1];
        const isReplicaSet = kind.id === "deployments.apps";
        return (
          <article key={metadata.uid} class="card padded" aria-label={`Revision ${r.number}`}>
            <header>
              <h3>Revision {r.number}</h3>
              <span class="grow">{state(r, current)}</span>
              {!current && can("patch", kind, name) && (
                <Confirm
                  verb="Roll back"
                  subject={`${kind.name} ${namespace}/${name} to revision ${r.number}`}
                  disabled={paused}
                  {...rollBackQuestion(kind, workload, r)}
                />
              )}
            </header>
            <Facts
              facts={[
                ["Images", r.template.spec?.containers?.map((c) => c.image).join(", ")],
                ["Created", ago(metadata.creationTimestamp)],
                [
                  "Pods",
                  isReplicaSet && (spec?.replicas ? `${status?.readyReplicas ?? 0}/${spec.replicas} ready` : "None"),
                ],
                ["Cause", metadata.annotations?.[changeCause]],
                [
                  "ReplicaSet",
                  isReplicaSet && (
                    <span key="links" class="links">
                      <a href={objectHref("replicasets.apps", metadata)}>{metadata.name}</a>
                      <a href={objectHref("replicasets.apps", metadata, "Deleted pods")}>Its deleted pods</a>
                    </span>
                  ),
                ],
              ]}
            />
            {earlier && (
              <figure>
                <figcaption class="muted">Changes since revision {earlier.number}</figcaption>
                <Changes from={earlier.template} to={r.template} />
              </figure>
            )}
          </article>
        );
      })}
    </div>
  );
}

/** It lists every change, because the user agrees to each. */
function rollBackQuestion(kind: Kind, workload: KubeObject, revision: Revision): Question {
  const children = (
    <>
      <p>Its pod template changes as follows. ConfigMaps, Secrets and volumes stay as they are.</p>
      <Changes from={workload.spec?.template} to={revision.template} most={Infinity} />
    </>
  );
  const run = async () => {
    const changed = await rollBack(kind, workload, revision);
    if (!changed) return;
    const message =
      "Nothing was rolled back, because somebody else has changed the template meanwhile. Check the new list.";
    throw new AskAgain(message, rollBackQuestion(kind, changed, revision));
  };
  return { children, run };
}

function Changes({ from, to, most = maxChanges }: { from?: Template; to: Template; most?: number }) {
  const all = changes(from, to);
  return (
    <pre class="excerpt changes">
      {all.slice(0, most).map(({ field, before, after }) => (
        <div key={field}>
          {field}: {before && <del>{before}</del>} {after && <ins>{after}</ins>}
        </div>
      ))}
      {all.length > most && <span class="muted">and {all.length - most} more</span>}
      {all.length === 0 && (
        <span class="muted">{sameTemplate(from, to) ? "Nothing differs." : "Only the order of a list differs."}</span>
      )}
    </pre>
  );
}
