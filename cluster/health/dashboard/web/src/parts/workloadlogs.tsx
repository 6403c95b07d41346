import { useRef, useState } from "preact/hooks";
import { asError, request } from "../data/client";
import { containersOf } from "../data/containers";
import { count, withoutColors } from "../data/format";
import type { Kind } from "../data/kinds";
import { logPath, wholeLog } from "../data/logs";
import { usePodsOf } from "../data/pods";
import { usePoll } from "../data/poll";
import { objectHref } from "../data/route";
import type { KubeObject } from "../data/types";
import { Notice, Search } from "./basics";
import { LogControls, noLines } from "./logcontrols";
import { LogView } from "./logview";

/** How many logs the view reads, and how many lines of each: at first, and after each request for more. */
const limits = [
  { logs: 20, lines: 200, drawn: 1000 },
  { logs: 50, lines: 1000, drawn: 3000 },
  { logs: 100, lines: 5000, drawn: 5000 },
] as const;
const maxLineLength = 4096;
const colors = 6; // as in evidence.css

interface Source {
  pod: KubeObject;
  container: string;
  label: string;
}

const pause = (usual: number) => Math.min(Math.max(2000, 3 * usual), 15_000);

/** It polls, two logs at a time: a browser has too few connections to follow each pod. */
async function readLogs(sources: Source[], previous: boolean, tailLines: number, signal: AbortSignal) {
  const queue = [...sources.entries()];
  const lines: { time: string; text: string; source: Source; color: number; key: string }[] = [];
  const errors: string[] = [];
  let cut = false;
  const work = async () => {
    for (let next = queue.shift(); next; next = queue.shift()) {
      const [i, source] = next;
      const { name } = source.pod.metadata;
      const { container } = source;
      const query = { container, previous: `${previous}`, tailLines: `${tailLines}`, timestamps: "true" };
      try {
        const url = logPath(source.pod.metadata, query);
        const log = await (await request(url, { accept: "*/*", signal, timeout: 8000 })).text();
        const received = withoutColors(log).replace(/\n$/, "").split("\n");
        cut ||= received.length >= tailLines;
        for (const [n, line] of received.entries()) {
          const end = line.indexOf(" ");
          if (end < 0) continue;
          const text = line.slice(end + 1);
          lines.push({ time: line.slice(0, end), text, source, color: i % colors, key: `${i}/${n}` });
        }
      } catch (error) {
        errors.push(`${name}: ${asError(error).message}`);
      }
    }
  };
  await Promise.all([work(), work()]);
  // The times have a fixed width, and the sort is stable.
  return { lines: lines.sort((a, b) => (a.time < b.time ? -1 : Number(a.time > b.time))), errors: errors.sort(), cut };
}

/** One file with a part for each log. A log that cannot be read has its error there. */
async function wholeLogs(sources: Source[], previous: boolean) {
  const parts: BlobPart[] = [];
  for (const { pod, container } of sources) {
    const log = await wholeLog(pod.metadata, container, previous).catch(
      (error) => `This log cannot be read: ${asError(error).message}\n`,
    );
    parts.push(`==> ${pod.metadata.name}/${container} <==\n`, log, "\n");
  }
  return new Blob(parts);
}

/** Cuts a long line around the first match of a search in lower case. */
function excerpt(line: string, search: string) {
  if (line.length <= maxLineLength) return line;
  const match = line.toLowerCase().indexOf(search);
  const start = match + search.length > maxLineLength ? Math.max(match - maxLineLength / 8, 0) : 0;
  const end = start + maxLineLength;
  return `${start > 0 ? "…" : ""}${line.slice(start, end)}${end < line.length ? "…" : ""}`;
}

/** The logs of a workload's pods, merged by time. */
export function WorkloadLogs({ kind, workload }: { kind: Kind; workload: KubeObject }) {
  const collection = usePodsOf(kind, workload, { includeObject: "Object" });
  const [level, setLevel] = useState(0);
  const limit = limits[level] ?? limits[0];
  const [container, setContainer] = useState("");
  const [previous, setPrevious] = useState(false);
  const [search, setSearch] = useState("");
  const pods = collection.rows
    .map((row) => row.object)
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
  sources.current = all.slice(0, limit.logs);
  const { value } = usePoll(collection.loaded ? `logs/${container}/${previous}/${level}` : "", pause, (signal) =>
    readLogs(sources.current, previous, limit.lines, signal),
  );
  const wanted = search.toLowerCase();
  const lines = (value?.lines ?? []).filter((l) => `${l.source.label} ${l.text}`.toLowerCase().includes(wanted));
  const cut = !!value?.cut || all.length > limit.logs;
  const hidesLines = lines.length > limit.drawn;
  const extent = [
    all.length > limit.logs && `The ${limit.logs} newest of ${all.length} logs.`,
    value?.cut && `The last ${count(limit.lines, "line")} of each log.`,
    cut ? "The search covers only these." : value && `${count(value.lines.length, "line")}.`,
    hidesLines && `Showing the last ${limit.drawn.toLocaleString("en")} of ${lines.length.toLocaleString("en")}.`,
  ];
  const hasMore = (cut || hidesLines) && level < limits.length - 1;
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
        <span class="muted grow">{collection.loaded && `· ${count(pods.length, "pod")}`}</span>
        <Search value={search} onInput={setSearch} />
      </div>
      {collection.error && <Notice {...collection} />}
      {!!value?.errors.length && <Notice error={new Error(value.errors.join("\n"))} />}
      <LogControls
        extent={extent.filter(Boolean).join(" ")}
        onMore={hasMore ? () => setLevel(level + 1) : undefined}
        file={`${workload.metadata.name}.log`}
        readAll={() => wholeLogs(all, previous)}
      />
      <LogView>
        {lines.slice(-limit.drawn).map(({ key, time, text, source, color }) => (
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
            <span>{excerpt(text, wanted)}</span>
          </div>
        ))}
        {lines.length === 0 && <span class="muted">{value ? noLines(search, cut) : "Loading…"}</span>}
      </LogView>
    </>
  );
}
