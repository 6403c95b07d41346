import { useRef, useState } from "preact/hooks";
import { request } from "../data/client";
import { useCollection } from "../data/collection";
import { apiPath, type Kind, plural } from "../data/kinds";
import { usePoll } from "../data/poll";
import { href, type Route } from "../data/route";
import type { Metadata } from "../data/types";
import { Actions } from "../parts/actions";
import { Badge, Notice } from "../parts/basics";
import { Logs } from "../parts/logs";
import { Related } from "../parts/related";
import { Summary } from "../parts/summary";

export function Detail({ kind, kinds, route }: { kind: Kind; kinds: Kind[]; route: Route }) {
  const fieldSelector = `metadata.name=${route.name?.replace(/[\\,=]/g, "\\$&")}`;
  const collection = useCollection(kind, route.namespace, { fieldSelector, includeObject: "Object" });
  const row = collection.rows.find((r) => r.object.metadata.name === route.name);
  const tabs = ["Summary", ...(kind.id === "pods" ? ["Logs"] : []), "Related", "YAML"];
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
        </div>
        {row && <Actions kind={kind} object={row.object} />}
      </header>
      <Notice {...collection} />
      {collection.loaded && !row && <p class="card empty">This {kind.name} was deleted or never existed.</p>}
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
          {tab === "Logs" && <Logs key={row.object.metadata.uid} pod={row.object} />}
          {tab === "Related" && <Related kinds={kinds} metadata={row.object.metadata} />}
          {tab === "YAML" && <Yaml kind={kind} metadata={row.object.metadata} />}
        </>
      )}
    </>
  );
}

function Yaml({ kind, metadata: { namespace, name, resourceVersion = "" } }: { kind: Kind; metadata: Metadata }) {
  const [hidden, setHidden] = useState(kind.id === "secrets");
  const path = `${apiPath(kind, namespace, name)}?${new URLSearchParams({ resourceVersion })}`;
  const { value, error } = usePoll(hidden ? "" : path, 60_000, async (signal) =>
    (await request(path, { accept: "application/yaml,application/json", signal })).text(),
  );
  const shown = useRef(""); // keeps the scroll position while the next version loads
  shown.current = value ?? shown.current;
  if (hidden)
    return (
      <p class="card empty">
        <button type="button" onClick={() => setHidden(false)}>
          Show the Secret’s contents
        </button>
      </p>
    );
  return (
    <>
      <Notice error={error} loaded={!!shown.current} />
      {shown.current && <pre class="card">{shown.current}</pre>}
    </>
  );
}
