import type { ComponentChildren } from "preact";
import { useLayoutEffect, useState } from "preact/hooks";
import { proxied } from "../data/client";
import { useCollection } from "../data/collection";
import { namespaceKind } from "../data/kinds";
import { href, type Route } from "../data/route";
import { signIn } from "../data/session";

const places: Record<string, Route> = {
  Overview: {},
  Drill: { page: "drill" },
  Nodes: { kind: "nodes" },
  Pods: { kind: "pods" },
  Deployments: { kind: "deployments.apps" },
  Services: { kind: "services" },
  Events: { kind: "events" },
  "All kinds": { page: "kinds" },
};

interface Scope {
  namespace: string;
  onNamespace: (namespace: string) => void;
}

export function Navigation({ route, children, ...scope }: Scope & { route: Route; children: ComponentChildren }) {
  return (
    <header class="sidebar">
      <div class="brand">
        <span class="logo" />
        <strong>Shepherd</strong>
        {children}
      </div>
      <NamespacePicker {...scope} />
      <nav aria-label="Main">
        {Object.entries(places).map(([name, to]) => (
          <a
            key={name}
            href={href(to)}
            aria-current={to.kind === route.kind && to.page === route.page ? "page" : undefined}
          >
            {name}
          </a>
        ))}
      </nav>
      <ThemePicker />
      {!proxied && (
        <button type="button" onClick={() => signIn("")}>
          Sign out
        </button>
      )}
    </header>
  );
}

function NamespacePicker({ namespace, onNamespace }: Scope) {
  const { rows, loaded, error } = useCollection(namespaceKind);
  if (error && !loaded) {
    // A user who may not list namespaces types the name.
    return (
      <input
        aria-label="Namespace"
        placeholder="Namespace"
        defaultValue={namespace}
        onChange={(e) => onNamespace(e.currentTarget.value.trim())}
      />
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
