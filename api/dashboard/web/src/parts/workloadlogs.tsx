import { useRef, useState } from "preact/hooks";
import { asError, request } from "../data/client";
import { useCollection } from "../data/collection";
import { containersOf } from "../data/containers";
import { count, withoutColors } from "../data/format";
import { apiPath, type Kind, podKind } from "../data/kinds";
import { usePoll } from "../data/poll";
import { objectHref } from "../data/route";
import type { KubeObject } from "../data/types";
import { podQuery, runsFor } from "../data/workloads";
import { Notice, Search } from "./basics";
import { LogView } from "./logview";

const maxSources = 20;
const tailLines = 200;
const maxLines = 1000;
const maxLineLength = 4096;
const colors = 6; // as in evidence.css

interface Source {
  pod: KubeObject;
  container: string;
  label: string;
}

const pause = (elapsed: number) => Math.min(Math.max(2000, 3 * elapsed), 15_000);

/** It polls, two logs at a time: a browser has too few connections to follow each pod. */
async function readLogs(sources: Source[], previous: boolean, signal: AbortSignal) {
  const queue = [...sources.entries()];
  const lines: { time: string; text: string; source: Source; color: number; key: string }[] = [];
  const errors: string[] = [];
  const work = async () => {
    for (let next = queue.shift(); next; next = queue.shift()) {
      const [i, source] = next;
      const { namespace, name } = source.pod.metadata;
      const { container } = source;
      const query = { container, previous: `${previous}`, tailLines: `${tailLines}`, timestamps: "true" };
      try {
        const url = `${apiPath(podKind, namespace, name)}/log?${new URLSearchParams(query)}`;
        const log = await (await request(url, { accept: "*/*", signal, timeout: 8000 })).text();
        for (const [n, line] of withoutColors(log).split("\n").entries()) {
          const end = line.indexOf(" ");
          if (end < 0) continue;
          const text =
            line.slice(end + 1, end + 1 + maxLineLength) + (line.length > end + 1 + maxLineLength ? "…" : "");
          lines.push({ time: line.slice(0, end), text, source, color: i % colors, key: `${i}/${n}` });
        }
      } catch (error) {
        errors.push(`${name}: ${asError(error).message}`);
      }
    }
  };
  await Promise.all([work(), work()]);
  // The times have a fixed width, and the sort is stable.
  return { lines: lines.sort((a, b) => (a.time < b.time ? -1 : Number(a.time > b.time))), errors: errors.sort() };
}

/** The logs of a workload's pods, merged by time. */
export function WorkloadLogs({ kind, workload }: { kind: Kind; workload: KubeObject }) {
  const query = { ...podQuery(kind, workload), includeObject: "Object" };
  const collection = useCollection(podKind, workload.metadata.namespace, query);
  const [container, setContainer] = useState("");
  const [previous, setPrevious] = useState(false);
  const [search, setSearch] = useState("");
  const pods = collection.rows
    .map((row) => row.object)
    .filter((pod) => runsFor(pod, kind, workload))
    .sort((a, b) => Date.parse(b.metadata.creationTimestamp ?? "") - Date.parse(a.metadata.creationTimestamp ?? ""));
  const names = [...new Set(pods.flatMap((pod) => containersOf(pod).map((c) => c.name)))];
  const all = pods.flatMap((pod) =>
    containersOf(pod)
      .filter(({ name }) => !container || name === container)
      .filter(({ status: s }) => s?.lastState?.terminated || (!previous && s?.state && !s.state.waiting))
      .map(({ name }) => {
        const short = pod.metadata.name.replace(`${workload.metadata.name}-`, "");
        return { pod, container: name, label: names.length > 1 && !container ? `${short}/${name}` : short };
      }),
  );
  const sources = useRef(all);
  sources.current = all.slice(0, maxSources);
  const { value } = usePoll(collection.loaded ? `logs/${container}/${previous}` : "", pause, (signal) =>
    readLogs(sources.current, previous, signal),
  );
  const wanted = search.toLowerCase();
  const lines = (value?.lines ?? []).filter((l) => `${l.source.label} ${l.text}`.toLowerCase().includes(wanted));
  const width = Math.max(0, ...sources.current.map((s) => s.label.length));
  return (
    <>
      <div class="controls">
        <select aria-label="Container" value={container} onChange={(e) => setContainer(e.currentTarget.value)}>
          <option value="">All containers</option>
          {names.map((name) => (
            <option key={name}>{name}</option>
          ))}
        </select>
        <label>
          <input type="checkbox" checked={previous} onChange={() => setPrevious(!previous)} /> Previous run
        </label>
        <span class="muted grow">
          {collection.loaded && `· ${count(pods.length, "pod")}`}
          {all.length > maxSources && `; showing the ${maxSources} newest of ${all.length} logs`}
        </span>
        <Search value={search} onInput={setSearch} />
      </div>
      {collection.error && <Notice {...collection} />}
      {!!value?.errors.length && <Notice error={new Error(value.errors.join("\n"))} />}
      <LogView>
        {lines.slice(-maxLines).map(({ key, time, text, source, color }) => (
          <div key={key} class="line">
            <time class="muted" dateTime={time} title={time}>
              {new Date(time).toTimeString().slice(0, 8)}
            </time>
            <a
              class={`source-${color}`}
              style={{ width: `${width}ch` }}
              href={objectHref("pods", source.pod.metadata, "Logs")}
              title={source.pod.metadata.name}
              tabIndex={-1}
            >
              {source.label}
            </a>
            <span>{text}</span>
          </div>
        ))}
        {lines.length === 0 && <span class="muted">{value ? "No lines." : "Loading…"}</span>}
      </LogView>
    </>
  );
}
