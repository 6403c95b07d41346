import { useAccess } from "../data/access";
import { json } from "../data/client";
import { apiPath, type Kind } from "../data/kinds";
import type { KubeObject } from "../data/types";
import { rolloutKinds } from "../data/workloads";
import { Confirm } from "./confirm";

const deletedWith: Record<string, string> = {
  namespaces: "everything in it",
  "customresourcedefinitions.apiextensions.k8s.io": "all objects of its kind",
};

/** Each change names the UID, so it cannot hit a new object of the same name. */
export function Actions({ kind, object: { metadata, spec } }: { kind: Kind; object: KubeObject }) {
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
      template: { metadata: { annotations: { "kubectl.kubernetes.io/restartedAt": new Date().toISOString() } } },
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
        </Confirm>
      )}
      {rolloutKinds.includes(kind.id) && can("patch", kind, name) && (
        <Confirm verb="Restart" subject={subject} run={restart}>
          <p>
            Its pods are replaced according to its update strategy
            {spec?.paused && ", once you resume the paused rollout"}.
          </p>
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
