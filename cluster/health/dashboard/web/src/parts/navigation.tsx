import type { ComponentChildren } from "preact";
import { useLayoutEffect, useState } from "preact/hooks";
import { useAccess } from "../data/access";
import { backupsPath } from "../data/backups";
import { proxied } from "../data/client";
import { useCollection } from "../data/collection";
import { eventKind, namespaceKind, nodeKind, podKind } from "../data/kinds";
import { href, type Route } from "../data/route";
import { type Session, signOut, useUser } from "../data/session";
import { workloadKinds } from "../data/workloads";

/** The places that the user may read; all of them while that is unknown. */
function usePlaces(namespace: string) {
  const [here, cluster] = [useAccess(namespace), useAccess()];
  const lists = (resource: string, group = "") => !here.known || here.can("list", { resource, group });
  const gets = (path: string) => !cluster.known || cluster.canPath("get", path);
  const places: [string, Route, boolean][] = [
    ["Overview", {}, true],
    ["History", { page: "history" }, true],
    ["Sites", { page: "sites" }, lists("ingresses", "networking.k8s.io")],
    ["Workloads", { page: "workloads" }, lists(podKind.resource)],
    ["Pods", { kind: "pods" }, lists(podKind.resource)],
    ["Services", { kind: "services" }, lists("services")],
    ["Volumes", { page: "volumes" }, lists("persistentvolumeclaims")],
    ["Events", { kind: "events" }, lists(eventKind.resource)],
    ["Nodes", { kind: "nodes" }, !cluster.known || cluster.can("list", nodeKind)],
    ["Backups", { page: "backups" }, gets(backupsPath)],
    ["Drill", { page: "drill" }, gets("/shepherd/v1/faults")],
    ["All kinds", { page: "kinds" }, true],
  ];
  return places.filter(([, , readable]) => readable);
}

interface Scope {
  namespace: string;
  /** The namespaces of a user who may not see all. */
  own?: string[];
  onNamespace: (namespace: string) => void;
}

interface Props extends Scope {
  session: Session;
  route: Route;
  children: ComponentChildren;
}

export function Navigation({ session, route, children, ...scope }: Props) {
  const user = useUser(session);
  const here: Route =
    workloadKinds.includes(route.kind ?? "") || route.page === "deleted" ? { page: "workloads" } : route;
  return (
    <header class="sidebar">
      <div class="brand">
        <span class="logo" />
        <strong>Shepherd</strong>
        {children}
      </div>
      <dl class="identity">
        <dt>Cluster</dt>
        <dd>{session.cluster}</dd>
        <dt>User</dt>
        <dd title={user}>{user.replace(/^system:serviceaccount:(.*):/, "$1/")}</dd>
      </dl>
      <NamespacePicker {...scope} />
      <nav aria-label="Main">
        {usePlaces(scope.namespace).map(([name, to]) => (
          <a
            key={name}
            href={href(to)}
            aria-current={to.kind === here.kind && to.page === here.page ? "page" : undefined}
          >
            {name}
          </a>
        ))}
      </nav>
      <ThemePicker />
      {!proxied && (
        <button type="button" onClick={signOut}>
          Sign out
        </button>
      )}
    </header>
  );
}

function NamespacePicker({ namespace, own, onNamespace }: Scope) {
  const { rows, loaded, error } = useCollection(namespaceKind);
  if (error && !loaded) {
    // A user who may not list namespaces types the name, or picks one whose pods they may list.
    return (
      <>
        <input
          key={namespace}
          aria-label="Namespace"
          placeholder="Namespace"
          list="own-namespaces"
          defaultValue={namespace}
          onChange={(e) => onNamespace(e.currentTarget.value.trim())}
        />
        <datalist id="own-namespaces">
          {own?.map((name) => (
            <option key={name} value={name} />
          ))}
        </datalist>
      </>
    );
  }
  const names = new Set(["", ...rows.map((row) => row.object.metadata.name), namespace]);
  return (
    <select aria-label="Namespace" value={namespace} onChange={(e) => onNamespace(e.currentTarget.value)}>
      {[...names].map((name) => (
        <option key={name} value={name}>
          {name || "All namespaces"}
        </option>
      ))}
    </select>
  );
}

function ThemePicker() {
  const [theme, setTheme] = useState(localStorage.getItem("theme") ?? "light dark");
  useLayoutEffect(() => {
    localStorage.setItem("theme", theme);
    document.documentElement.style.colorScheme = theme;
  }, [theme]);
  return (
    <select aria-label="Theme" value={theme} onChange={(e) => setTheme(e.currentTarget.value)}>
      <option value="light dark">System theme</option>
      <option value="light">Light</option>
      <option value="dark">Dark</option>
    </select>
  );
}
