// The points in time that can be restored.
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import {
  nameOf,
  type Point,
  placeOf,
  type Report,
  restoreClaim,
  restoreCluster,
  restoreNamespace,
  undoDeletion,
  type VolumeBackup,
} from "../data/backups";
import { ago, bytes, count, day, duration, minute, second, some } from "../data/format";
import { groupBy } from "../data/health";
import { Folded } from "./basics";

interface Props {
  report: Report;
  /** The namespace that the page shows; "" for all. */
  namespace: string;
}

export function Points({ points, ...props }: Props & { points: Point[] }) {
  const firstObjects = points.findLast((point) => point.copies.length > 0)?.time ?? Infinity;
  return (
    <Folded items={points} first={8}>
      {(point) => (
        <PointRow
          key={point.time}
          point={point}
          isNewest={point === points[0]}
          hasObjects={point.time >= firstObjects}
          {...props}
        />
      )}
    </Folded>
  );
}

interface RowProps extends Props {
  point: Point;
  isNewest: boolean;
  hasObjects: boolean;
}

/** The first and the last of some times, or one if they look the same. */
function span(times: string[], format = second) {
  const sorted = times.map((time) => Date.parse(time)).sort((a, b) => a - b);
  return [...new Set([sorted[0], sorted.at(-1)].map((time) => format(time)))].join("–");
}

function PointRow({ point, isNewest, hasObjects, report, namespace }: RowProps) {
  const [open, setOpen] = useState(false);
  const shown = (b: VolumeBackup) => !namespace || b.namespace === namespace;
  const [saved, older] = [point.claims.filter(shown), point.older.filter(shown)];
  const claims = [...saved, ...older].sort((a, b) => nameOf(a).localeCompare(nameOf(b)));
  const oldest = Math.min(...older.map((b) => Date.parse(b.time)));
  const places = [...new Set(point.copies.map(placeOf))].sort();
  const iso = new Date(point.time).toISOString();
  return (
    <li class="point">
      <div>
        <time dateTime={iso}>
          <strong>
            {day(point.time)},{" "}
            {span([...point.copies.map((copy) => copy.created), ...point.claims.map((b) => b.time)], minute)}
          </strong>
        </time>
        <p class="muted">{ago(iso)}</p>
      </div>
      <div>
        <p>
          {point.copies.length > 0
            ? `All objects at ${span(point.copies.map((copy) => copy.created))}`
            : "Only volumes"}
          {saved.length === 0 && older.length > 0 && " · no volume was saved then"}
        </p>
        {saved.length > 0 && (
          <p>
            {count(saved.length, "claim")}: {some(saved.map(nameOf))} at {span(saved.map((b) => b.time))}
          </p>
        )}
        {older.length > 0 && (
          <p class="muted">
            A restore takes earlier data, up to {duration((point.time - oldest) / 1000)} older, for{" "}
            {some(older.map(nameOf))}
          </p>
        )}
        <p class="muted">
          {places.length === 0
            ? `In ${report.schedule.target}`
            : `${places.length} ${places.length === 1 ? "copy" : "copies"}: ${places.join(", ")}`}
        </p>
      </div>
      <button type="button" aria-expanded={open} onClick={() => setOpen(!open)}>
        {open ? "Close" : "Restore…"}
      </button>
      {open && (
        <div class="restore">
          {isNewest && <DeletionCommands names={namespacesOf(claims, namespace)} />}
          {hasObjects && <NamespaceCommands point={point} claims={claims} namespace={namespace} />}
          {claims.length > 0 && <ClaimCommands claims={claims} />}
          <ClusterCommand point={point} report={report} />
        </div>
      )}
    </li>
  );
}

function Choice({ title, hint, children }: { title: string; hint: ComponentChildren; children: ComponentChildren }) {
  return (
    <section aria-label={title}>
      <p>
        <strong>{title}</strong> <span class="muted">{hint}</span>
      </p>
      {children}
    </section>
  );
}

/** One click selects all of it. */
const Command = ({ line }: { line: string }) => <code class="command">{line}</code>;

const namespacesOf = (claims: VolumeBackup[], shown: string) =>
  shown ? [shown] : [...groupBy(claims, (b) => b.namespace).keys(), "NAMESPACE"];

function DeletionCommands({ names }: { names: string[] }) {
  return (
    <Choice title="A deleted namespace" hint="Comes back as it was at its deletion, which may be after this point.">
      {names.map((name) => (
        <Command key={name} line={undoDeletion(name)} />
      ))}
    </Choice>
  );
}

function NamespaceCommands({ point, claims, namespace }: { point: Point; claims: VolumeBackup[]; namespace: string }) {
  const names = namespacesOf(claims, namespace);
  const hint = (
    <>
      Creates what is missing, with the data of its claims. <code>--dry-run</code> shows the plan, and{" "}
      <code>--overwrite</code> also replaces what exists.
    </>
  );
  return (
    <Choice title="A namespace as of this point" hint={hint}>
      {names.map((name) => (
        <Command key={name} line={restoreNamespace(name, point)} />
      ))}
    </Choice>
  );
}

function ClaimCommands({ claims }: { claims: VolumeBackup[] }) {
  return (
    <Choice title="One claim" hint="Fills a new claim in the same namespace, and changes no existing data.">
      {claims.map((b) => (
        <div key={b.snapshot}>
          <small class="muted">
            {b.namespace}/{b.claim} · {b.dump && "a dump of "}
            {bytes(b.bytes)} · saved {day(Date.parse(b.time))}, {second(Date.parse(b.time))}
          </small>
          <Command line={restoreClaim(b)} />
        </div>
      ))}
    </Choice>
  );
}

function ClusterCommand({ point, report }: { point: Point; report: Report }) {
  const [first, ...others] = point.copies;
  if (!first) return null;
  const hint = "Undoes every later change of objects. Volumes keep their data, and lost ones get their newest backup.";
  return (
    <>
      <Choice title="The whole cluster" hint={hint}>
        <Command line={restoreCluster([first, ...others], report.schedule)} />
      </Choice>
      <Choice title="Copies" hint="of the objects">
        {point.copies.map((copy) => (
          <small key={`${copy.location}/${copy.name}`} title={copy.location} class="muted">
            {placeOf(copy)} · {bytes(copy.bytes)} · {copy.name}
          </small>
        ))}
      </Choice>
    </>
  );
}
