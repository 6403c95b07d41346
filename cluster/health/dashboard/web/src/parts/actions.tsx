import { useAccess } from "../data/access";
import { json } from "../data/client";
import { now } from "../data/clock";
import { useCollection } from "../data/collection";
import { apiPath, autoscalerKind, type Kind } from "../data/kinds";
import type { KubeObject } from "../data/types";
import { rolloutKinds } from "../data/workloads";
import { Confirm } from "./confirm";
import { RestartEffect } from "./restart";

const deletedWith: Record<string, string> = {
  namespaces: "everything in it",
  "customresourcedefinitions.apiextensions.k8s.io": "all objects of its kind",
};

/** Each change names the UID, so it cannot hit a new object of the same name. */
export function Actions({ kind, object }: { kind: Kind; object: KubeObject }) {
  const { metadata, spec } = object;
  const { uid, name, namespace } = metadata;
  const { can } = useAccess(namespace);
  const path = apiPath(kind, namespace, name);
  const subject = `${kind.name} ${namespace ? `${namespace}/` : ""}${name}`;
  const patch = (spec: object, subresource = "") =>
    json(`${path}${subresource}?fieldManager=shepherd-dashboard`, {
      method: "PATCH",
      body: { metadata: { uid }, spec },
    });
  const restart = () =>
    patch({
      template: { metadata: { annotations: { "kubectl.kubernetes.io/restartedAt": new Date(now()).toISOString() } } },
    });
  const remove = () =>
    json(path, {
      method: "DELETE",
      body: { apiVersion: "v1", kind: "DeleteOptions", propagationPolicy: "Background", preconditions: { uid } },
    });
  return (
    <div class="controls">
      {kind.scalable && can("patch", kind, name, "scale") && (
        <Confirm
          verb="Scale"
          subject={subject}
          run={(form) => patch({ replicas: Number(form.get("replicas")) }, "/scale")}
        >
          <label>
            Replicas{" "}
            <input
              name="replicas"
              type="number"
              required
              min={0}
              max={2 ** 31 - 1}
              defaultValue={String(spec?.replicas ?? "")}
            />
          </label>
          <Autoscalers kind={kind} name={name} namespace={namespace} />
        </Confirm>
      )}
      {rolloutKinds.includes(kind.id) && can("patch", kind, name) && (
        <Confirm verb="Restart" subject={subject} run={restart}>
          <RestartEffect kind={kind} workload={object} />
        </Confirm>
      )}
      {kind.id === "deployments.apps" && spec?.paused && can("patch", kind, name) && (
        <Confirm verb="Resume" subject={subject} run={() => patch({ paused: false })}>
          <p>Its rollout is paused. Every change of its pod template since then is rolled out.</p>
        </Confirm>
      )}
      {kind.id === "nodes" && can("patch", kind, name) && (
        <Confirm
          verb={spec?.unschedulable ? "Uncordon" : "Cordon"}
          subject={subject}
          run={() => patch({ unschedulable: !spec?.unschedulable })}
        >
          <p>
            {spec?.unschedulable
              ? "New pods can be scheduled on it again."
              : "It gets no new pods. Its pods keep running."}
          </p>
        </Confirm>
      )}
      {kind.verbs.includes("delete") && can("delete", kind, name) && (
        <Confirm verb="Delete" subject={subject} danger run={remove}>
          <p>This also deletes {deletedWith[kind.id] ?? "the objects that it owns"}. It cannot be undone.</p>
        </Confirm>
      )}
    </div>
  );
}

/** Warns of each autoscaler that would undo a change of the replicas. */
function Autoscalers({ kind, name, namespace }: { kind: Kind; name: string; namespace?: string }) {
  const { rows, loaded, error } = useCollection(namespace ? autoscalerKind : undefined, namespace, {
    includeObject: "Object",
  });
  if (error && !loaded) return <p class="muted">An autoscaler may undo this. The autoscalers cannot be listed.</p>;
  const scalesIt = ({ spec }: KubeObject) => {
    const target = spec?.scaleTargetRef;
    const group = target?.apiVersion?.split("/").at(-2) ?? "";
    return target?.kind === kind.name && target.name === name && group === kind.group;
  };
  return (
    <>
      {rows
        .map((row) => row.object)
        .filter(scalesIt)
        .map(({ metadata, spec }) => (
          <p key={metadata.uid} role="status" class="notice warning">
            The autoscaler {metadata.name} keeps it between {spec?.minReplicas ?? 1} and {spec?.maxReplicas} replicas,
            and will undo this change. Edit its limits instead. Only 0 replicas suspend it.
          </p>
        ))}
    </>
  );
}
