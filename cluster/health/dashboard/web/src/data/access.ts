// What RBAC allows the user, so that the page offers nothing that a server would refuse.
import { json } from "./client";
import type { Kind } from "./kinds";
import { usePoll } from "./poll";

interface Rules {
  resourceRules: { verbs: string[]; apiGroups?: string[]; resources?: string[]; resourceNames?: string[] }[];
  nonResourceRules: { verbs: string[]; nonResourceURLs: string[] }[];
}

/** Until the rules are known, as without a leader, nothing is allowed. */
export interface Access {
  known: boolean;
  can(verb: string, kind: Pick<Kind, "group" | "resource">, name?: string, subresource?: string): boolean;
  canPath(verb: string, path: string): boolean;
}

const period = 60_000;
const reviews = new Map<string, { at: number; response: Promise<Rules> }>();
const latest = new Map<string, Rules>();

/** All parts of the page share one review for each namespace. */
function review(namespace: string) {
  const shared = reviews.get(namespace);
  if (shared && Date.now() - shared.at < period / 2) return shared.response;
  const body = { apiVersion: "authorization.k8s.io/v1", kind: "SelfSubjectRulesReview", spec: { namespace } };
  const response = json<{ status: Rules }>(`/apis/${body.apiVersion}/selfsubjectrulesreviews`, {
    method: "POST",
    body,
    timeout: 5000,
  }).then(({ status }) => status);
  reviews.set(namespace, { at: Date.now(), response });
  response.then(
    (rules) => latest.set(namespace, rules),
    () => reviews.delete(namespace),
  );
  return response;
}

/** The next session may be another user's. */
export function forgetAccess() {
  reviews.clear();
  latest.clear();
}

const has = (list: string[] | undefined, ...values: string[]) => !!list?.some((v) => v === "*" || values.includes(v));

/** Without a namespace, it has the rules that hold in the whole cluster. */
export function useAccess(namespace?: string): Access {
  const scope = namespace || "*"; // no namespace has this name, so no RoleBinding applies
  const rules = usePoll(`access/${scope}`, period, () => review(scope)).value ?? latest.get(scope);
  return {
    known: !!rules,
    can: (verb, { group, resource }, name = "", subresource = "") =>
      !!rules?.resourceRules.some(
        (r) =>
          has(r.verbs, verb) &&
          has(r.apiGroups, group) &&
          (subresource
            ? has(r.resources, `${resource}/${subresource}`, `*/${subresource}`)
            : has(r.resources, resource)) &&
          (!r.resourceNames?.length || r.resourceNames.includes(name)),
      ),
    canPath: (verb, path) =>
      !!rules?.nonResourceRules.some(
        (r) =>
          has(r.verbs, verb) &&
          r.nonResourceURLs.some((url) => url === path || (url.endsWith("*") && path.startsWith(url.slice(0, -1)))),
      ),
  };
}

/** Returns a plain sentence for a refusal by RBAC, and undefined for any other message, such as admission's. */
export function refusalOf(message: string) {
  const [, verb, what] = /User ".*" cannot (\w+) (?:resource|path) "([^"]*)"/.exec(message) ?? [];
  if (!verb) return undefined;
  const namespace = /in the namespace "([^"]*)"/.exec(message)?.[1];
  return `Your role does not let you ${verb} ${what}${namespace ? ` in the namespace ${namespace}` : ""}.`;
}
