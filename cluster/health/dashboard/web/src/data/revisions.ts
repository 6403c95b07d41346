// A workload's earlier pod templates: a Deployment's ReplicaSets, or the ControllerRevisions of other kinds.
import { codeOf, json } from "./client";
import { useCollection } from "./collection";
import { apiPath, type Kind, replicaSetKind, revisionKind } from "./kinds";
import type { KubeObject, Template } from "./types";
import { podQuery } from "./workloads";

export interface Revision {
  number: number;
  object: KubeObject;
  template: Template;
}

export const changeCause = "kubernetes.io/change-cause";

function revisionOf(object: KubeObject): Revision {
  const template: Template = structuredClone(object.spec?.template ?? object.data?.spec?.template ?? {});
  delete template.$patch;
  delete template.metadata?.labels?.["pod-template-hash"];
  const number = object.revision ?? Number(object.metadata.annotations?.["deployment.kubernetes.io/revision"] ?? 0);
  return { number, object, template };
}

/** After an automatic rollback, the good ReplicaSet runs while the spec keeps the failed template. */
export const isHeld = ({ object }: Revision) =>
  !!object.metadata.annotations?.["shepherd.io/failed-template"]?.endsWith(",held");

/** The newest comes first. */
export function useRevisions(kind: Kind, workload: KubeObject) {
  const { namespace, uid } = workload.metadata;
  const query = { ...podQuery(kind, workload), includeObject: "Object" };
  const all = useCollection(kind.id === "deployments.apps" ? replicaSetKind : revisionKind, namespace, query);
  const revisions = all.rows
    .filter(({ object }) => object.metadata.ownerReferences?.some((r) => r.uid === uid))
    .map(({ object }) => revisionOf(object))
    .sort((a, b) => b.number - a.number);
  return { revisions, loaded: all.loaded, error: all.error };
}

/** One entry for each field. An item of a list goes by its name, and a list of plain values is one field. */
function fields(value: unknown, path = ""): [string, string][] {
  if (value === null || value === undefined) return [];
  const children = typeof value === "object" ? Object.entries(value) : [];
  const list = Array.isArray(value);
  if (children.length === 0 || (list && typeof value[0] !== "object")) return [[path, JSON.stringify(value)]];
  const names = children.map(([, child]) => child?.name);
  const named = list && names.every(Boolean) && new Set(names).size === names.length;
  return children.flatMap(([key, child]) =>
    fields(child, list ? `${path}[${named ? child.name : key}]` : path ? `${path}.${key}` : key),
  );
}

export function changes(from?: Template, to?: Template) {
  const [before, after] = [new Map(fields(from)), new Map(fields(to))];
  return [...new Set([...before.keys(), ...after.keys()])]
    .filter((field) => before.get(field) !== after.get(field))
    .map((field) => ({ field, before: before.get(field), after: after.get(field) }));
}

/** Compares whole templates: the order of a list counts, and that of keys does not. */
export const sameTemplate = (a?: Template, b?: Template) => canonical(a) === canonical(b);

const canonical = (template?: Template) =>
  JSON.stringify(template, (_, value) =>
    value && typeof value === "object" && !Array.isArray(value)
      ? Object.fromEntries(
          Object.entries(value)
            .filter(([, child]) => child !== null)
            .sort(([a], [b]) => (a < b ? -1 : 1)),
        )
      : value,
  );

/**
 * Puts a revision's template and its change cause into the workload, as `rollout undo` does. It replaces only the
 * template that the user has seen. If the workload has another one by now, it changes nothing and returns the workload.
 */
export async function rollBack(kind: Kind, seen: KubeObject, revision: Revision): Promise<KubeObject | undefined> {
  const url = apiPath(kind, seen.metadata.namespace, seen.metadata.name);
  for (let attempt = 1; ; attempt++) {
    const latest = await json<KubeObject>(url);
    if (latest.metadata.uid !== seen.metadata.uid) throw new Error(`This ${kind.name} was deleted and created again.`);
    if (latest.spec?.paused) throw new Error("The rollout was paused meanwhile. Resume it before you roll back.");
    if (!sameTemplate(latest.spec?.template, seen.spec?.template)) return latest;
    try {
      await json(`${url}?fieldManager=shepherd-dashboard`, { method: "PATCH", body: patchFor(latest, revision) });
      return undefined;
    } catch (error) {
      if (codeOf(error) !== 409 || attempt === 5) throw error;
    }
  }
}

/** With the version, the patch is a conflict after any other write. */
function patchFor({ metadata }: KubeObject, { object, template }: Revision) {
  const annotations = { ...metadata.annotations, [changeCause]: object.metadata.annotations?.[changeCause] };
  return [
    { op: "replace", path: "/metadata/resourceVersion", value: metadata.resourceVersion },
    { op: "add", path: "/metadata/annotations", value: annotations },
    { op: "replace", path: "/spec/template", value: template },
  ];
}
