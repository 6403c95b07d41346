import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { ago, bytes, count } from "../data/format";
import { severity } from "../data/health";
import { useReport, type Volume, type VolumeCopy } from "../data/report";
import { objectHref } from "../data/route";
import type { Tone } from "../data/types";
import { Badge, Facts, Notice, Search, Section } from "../parts/basics";
import { Claims } from "../parts/claims";
import { Findings } from "../parts/findings";
import { Kept } from "../parts/kept";

const headlines: Partial<Record<Tone, string>> = { ok: "Redundant", warning: "At risk", failed: "Failing" };

function stateOf({ down, state, percent = 0 }: VolumeCopy): [Tone, string] {
  if (down) return ["failed", "Node is down"];
  if (state === "Current") return ["ok", "Up to date"];
  if (state === "Syncing") return ["warning", `Syncing, ${percent}%`];
  return ["warning", state === "InDoubt" ? "May be outdated" : "Outdated"];
}

export function Volumes({ namespace }: { namespace: string }) {
  const { value: report, error } = useReport(namespace);
  const [search, setSearch] = useState("");
  const matches = (namespace: string, name: string) => `${namespace}/${name}`.includes(search.trim().toLowerCase());
  const all = report?.claims ?? [];
  const claims = all
    .filter((c) => matches(c.namespace, c.name))
    .sort((a, b) => severity[a.status] - severity[b.status]);
  const volumes = report?.volumes?.filter((v) => matches(v.namespace, v.claim)) ?? [];
  const kept = report?.kept?.filter((v) => matches(v.namespace, v.claim)) ?? [];
  return (
    <>
      <header>
        <div>
          <h1>Volumes</h1>
          {report && (
            <p class="muted">
              {count(all.length, "claim")} in {namespace || "all namespaces"}
            </p>
          )}
        </div>
        <Search value={search} onInput={setSearch} />
      </header>
      <Notice error={error} loaded={!!report} />
      {report && <Claims claims={claims} report={report} />}
      {report && claims.length + volumes.length + kept.length === 0 && <p class="card empty">No claims found.</p>}
      <Kept volumes={kept} />
      {volumes.length > 0 && (
        <Section title="Replicated volumes">
          {volumes.map((volume) => (
            <VolumeCard key={`${volume.namespace}/${volume.claim}`} {...volume} />
          ))}
        </Section>
      )}
    </>
  );
}

function VolumeCard({ namespace, claim, bytes: size, status, copies, compared, findings }: Volume) {
  return (
    <article class={`card padded marked ${status}`}>
      <header>
        <h2>
          <a href={objectHref("persistentvolumeclaims", { namespace, name: claim })}>
            {namespace}/{claim}
          </a>
        </h2>
        <Badge tone={status}>{headlines[status] ?? "Unknown"}</Badge>
      </header>
      <Facts
        facts={[
          ...copies.map((copy, i): [string, ComponentChildren] => {
            const [tone, text] = stateOf(copy);
            const role = copy.primary ? "Primary" : copies.some((c) => c.primary) ? "Secondary" : `Copy ${i + 1}`;
            return [
              role,
              <>
                {copy.node} <Badge tone={tone}>{text}</Badge>
              </>,
            ];
          }),
          ["Size", bytes(size)],
          ["Copies compared", compared ? ago(compared) : "Not yet"],
        ]}
      />
      {findings && <Findings findings={findings} />}
    </article>
  );
}
