import type { KubeObject } from "./types";

/** A pod's containers with their statuses: the main ones first. */
export function containersOf({ spec, status }: KubeObject) {
  const groups = [
    ["", spec?.containers, status?.containerStatuses],
    ["init", spec?.initContainers, status?.initContainerStatuses],
    ["ephemeral", spec?.ephemeralContainers, status?.ephemeralContainerStatuses],
  ] as const;
  return groups.flatMap(([role, specs, statuses]) =>
    (specs ?? []).map((c) => ({ ...c, role, status: statuses?.find((s) => s.name === c.name) })),
  );
}
