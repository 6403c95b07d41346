import type { ComponentChildren } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { refusalOf } from "../data/access";
import { bytes, cores } from "../data/format";
import { type Fill, Late } from "../data/report";
import { useStaleMark } from "../data/stale";
import type { Tone } from "../data/types";
import type { Usage } from "../data/usage";

export function Badge({ tone, children }: { tone: Tone | "change"; children: ComponentChildren }) {
  return <span class={`badge ${tone}`}>{children}</span>;
}

export function Section({
  title,
  aside,
  children,
}: {
  title: string;
  aside?: ComponentChildren;
  children: ComponentChildren;
}) {
  return (
    <section aria-label={title}>
      <header>
        <h2>{title}</h2>
        <span class="muted">{aside}</span>
      </header>
      {children}
    </section>
  );
}

/** Says why data is missing. If there is earlier data, the page's banner says that it is stale. */
export function Notice({ error, loaded }: { error?: Error; loaded?: boolean }) {
  const refusal = error && refusalOf(error.message);
  const isStale = error && loaded && !refusal && !(error instanceof Late);
  useStaleMark(isStale ? error.message : undefined);
  if (!error) return loaded === false ? <p class="empty">Loading…</p> : null;
  if (isStale) return null;
  return (
    <p role="status" class={refusal ? "empty" : `notice message warning ${loaded ? "outdated" : ""}`}>
      {refusal ?? error.message}
    </p>
  );
}

/** Returns the first items, and a button that adds a step of them if there are more. */
export function useFold<T>(items: T[], first: number, step: number) {
  const [more, setMore] = useState(0);
  const hidden = items.length - first - more;
  const button = items.length > first && (
    <button
      type="button"
      class="plain"
      aria-expanded={hidden <= 0}
      onClick={() => setMore(hidden > 0 ? more + step : 0)}
    >
      {hidden <= 0 ? "Show fewer" : hidden > step ? `Show ${step} more` : `Show all ${items.length}`}
    </button>
  );
  return { shown: items.slice(0, first + more), button };
}

/** A card of rows that shows the first few, and more on request. */
export function Folded<T>({
  items,
  first,
  children,
}: {
  items: T[];
  first: number;
  children: (item: T) => ComponentChildren;
}) {
  const { shown, button } = useFold(items, first, 200);
  if (items.length === 0) return null;
  return (
    <ul class="card rows">
      {shown.map(children)}
      {button && <li>{button}</li>}
    </ul>
  );
}

/** The key "/" moves the focus here. */
export function Search({ value, onInput }: { value: string; onInput: (value: string) => void }) {
  const input = useRef<HTMLInputElement>(null);
  useLayoutEffect(() => {
    const focus = (e: KeyboardEvent) => {
      if (e.key !== "/" || e.target instanceof HTMLInputElement) return;
      e.preventDefault();
      input.current?.focus();
    };
    addEventListener("keydown", focus);
    return () => removeEventListener("keydown", focus);
  }, []);
  return (
    <input
      ref={input}
      type="search"
      aria-label="Search"
      aria-keyshortcuts="/"
      placeholder="Search ( / )"
      value={value}
      onInput={(e) => onInput(e.currentTarget.value)}
    />
  );
}

export function Facts({ facts }: { facts: [string, ComponentChildren][] }) {
  return (
    <dl class="facts">
      {facts.map(
        ([name, value]) =>
          value && (
            <div key={name}>
              <dt>{name}</dt>
              <dd>{value}</dd>
            </div>
          ),
      )}
    </dl>
  );
}

/** A limit of 0 means none. */
export function Meters({ usage, limit, disk }: { usage?: Usage; limit: Usage; disk?: Fill }) {
  const meter = (name: string, used: number | undefined, most: number, format: (n: number) => string) => (
    <div>
      <span class="muted">{name}</span>
      <span>
        {used === undefined ? "–" : format(used)}
        {most > 0 && <span class="muted"> / {format(most)}</span>}
      </span>
      {most > 0 && <progress aria-label={name} value={used ?? 0} max={most} />}
    </div>
  );
  return (
    <div class="meters">
      {meter("CPU", usage?.cpu, limit.cpu, cores)}
      {meter("Memory", usage?.memory, limit.memory, bytes)}
      {disk && meter("Disk", disk.used, disk.capacity, bytes)}
    </div>
  );
}
