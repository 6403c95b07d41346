import type { ComponentChildren } from "preact";
import { ago, bytes, count } from "../data/format";
import { useReport, type Volume, type VolumeCopy } from "../data/report";
import { objectHref } from "../data/route";
import type { Tone } from "../data/types";
import { Badge, Facts, Notice } from "../parts/basics";
import { Findings } from "../parts/findings";

const headlines: Partial<Record<Tone, string>> = { ok: "Redundant", warning: "At risk", failed: "Failing" };

function stateOf({ down, state, percent = 0 }: VolumeCopy): [Tone, string] {
  if (down) return ["failed", "Node is down"];
  if (state === "Current") return ["ok", "Up to date"];
  if (state === "Syncing") return ["warning", `Syncing, ${percent}%`];
  return ["warning", state === "InDoubt" ? "May be outdated" : "Outdated"];
}

export function Volumes({ namespace }: { namespace: string }) {
  const { value: report, error } = useReport(namespace);
  const volumes = report && (report.volumes ?? []);
  return (
    <>
      <header>
        <div>
          <h1>Volumes</h1>
          {volumes && (
            <p class="muted">
              {count(volumes.length, "replicated volume")} in {namespace || "all namespaces"}
            </p>
          )}
        </div>
      </header>
      <Notice error={error} loaded={!!volumes} />
      {volumes?.length === 0 && (
        <p class="card empty">
          No volume is replicated. A claim gets one with <code>storageClassName: replicated</code>.
        </p>
      )}
      <div class="stack">
        {volumes?.map((volume) => (
          <VolumeCard key={`${volume.namespace}/${volume.claim}`} {...volume} />
        ))}
      </div>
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
