import type { Kind } from "../data/kinds";
import { isHeld, useRevisions } from "../data/revisions";
import type { KubeObject } from "../data/types";

/** What a new pod template does to the workload's pods. */
function effectOf({ spec }: KubeObject) {
  const partition = spec?.updateStrategy?.rollingUpdate?.partition;
  if (spec?.updateStrategy?.type === "OnDelete") {
    return "No pod restarts now, because its update strategy is OnDelete. To restart a pod, delete it.";
  }
  if (spec?.replicas === 0) return "No pod restarts, because it has no replicas.";
  if (spec?.paused) return "No pod restarts until you resume the paused rollout.";
  if ((spec?.strategy ?? spec?.updateStrategy)?.type === "Recreate") {
    return "All its pods stop before the new ones start, so it is down in between.";
  }
  if (partition) return `Only its pods from number ${partition} on are replaced, because of its partition.`;
  return "Its pods are replaced a few at a time.";
}

export function RestartEffect({ kind, workload }: { kind: Kind; workload: KubeObject }) {
  const { revisions, loaded, error } = useRevisions(kind, workload);
  const held = revisions.find(isHeld);
  const images = workload.spec?.template?.spec?.containers?.map((c) => c.image).join(", ");
  return (
    <>
      <p>{effectOf(workload)}</p>
      {held && (
        <p role="status" class="notice warning">
          <strong>This rolls out the failed release again,</strong> with {images}, because its spec still has that after
          the automatic rollback. To restart the pods that run now, first roll back to revision {held.number} under
          Revisions.
        </p>
      )}
      {!loaded && <p class="muted">{error ? "Its revisions cannot be listed." : "Checking its revisions…"}</p>}
    </>
  );
}
