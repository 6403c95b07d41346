import { day, second } from "../data/format";
import type { Change, Leads } from "../data/report";

const date = (time: string) => `${day(Date.parse(time))}, ${second(Date.parse(time))}`;

const describe = (c: Change) =>
  `${date(c.time)} ${c.subject} was ${c.action}${c.fields ? `: ${c.fields.join(", ")}` : ""}`;

/** The lines that doctor prints too. */
export function LeadList({ leads }: { leads?: Leads }) {
  if (!leads) return null;
  const { suspects = [], changes = [], laterChanges = [], seenSince, partial } = leads;
  const lines = [
    leads.causeUnknown && "Cause: unknown",
    ...suspects.map((s) => `Suspect: ${s.subject}: ${s.message}`),
    ...changes.map((c) => `Changed before: ${describe(c)}`),
    seenSince && `Changed before: the server can see back only to ${date(seenSince)}`,
    !seenSince && !partial && changes.length === 0 && "Changed before: nothing for a day",
    ...laterChanges.map((c) => `Changed since: ${describe(c)}`),
    partial && "Not shown: suspects or changes outside your role or namespace",
  ].filter(Boolean);
  return (
    <div class="muted">
      {lines.map((line) => (
        <div key={line}>{line}</div>
      ))}
    </div>
  );
}
