import { Fragment } from "preact";
import { dayAndSecond, duration } from "../data/format";
import { type Change, findingHref, type Lead, type Leads } from "../data/report";
import { objectHref } from "../data/route";

/** The subject of a lead, as a link if its object still exists. */
function Subject({ lead, gone }: { lead: Lead; gone?: boolean }) {
  const link = !gone && findingHref({ ...lead, name: lead.subject.split("/").at(-1) });
  return link ? <a href={link}>{lead.subject}</a> : lead.subject;
}

function Changes({ changes, began }: { changes: Change[]; began?: string }) {
  return (
    <div class="changes">
      {changes.map((c) => (
        <div key={c.subject + c.time}>
          <time dateTime={c.time} title={dayAndSecond(c.time)}>
            {began ? duration(Math.abs(Date.parse(began) - Date.parse(c.time)) / 1000) : dayAndSecond(c.time)}
          </time>
          <span>
            <Subject lead={c} gone={c.action === "deleted"} /> was {c.action}
            {c.by && ` by ${c.by}`}
            {c.fields && <span class="muted">: {c.fields.join(", ")}</span>}
          </span>
        </div>
      ))}
    </div>
  );
}

/** A command that looks into a pod has that pod as a link. */
function Command({ text }: { text: string }) {
  const [, verb, name, rest, namespace] = /^(sheepctl (?:logs|network trace) )(\S+)(.* -n (\S+))$/.exec(text) ?? [];
  if (!verb || !name) return <code>{text}</code>;
  return (
    <code>
      {verb}
      <a href={objectHref("pods", { namespace, name }, verb.includes("logs") ? "logs" : undefined)}>{name}</a>
      {rest}
    </code>
  );
}

/** What doctor prints too. A change has its distance from began, which is when the problem began. */
export function LeadList({ leads, began }: { leads?: Leads; began?: string }) {
  if (!leads) return null;
  const { suspects = [], changes = [], laterChanges = [], commands = [], seenSince, partial } = leads;
  const parts = {
    Cause: leads.causeUnknown && "unknown",
    Suspects: suspects.length > 0 && (
      <div>
        {suspects.map((s) => (
          <div key={s.subject + s.message}>
            <Subject lead={s} />: {s.message}
            {s.causedBy && (
              <div class="muted">
                Its cause is <Subject lead={s.causedBy} />: {s.causedBy.message}
              </div>
            )}
          </div>
        ))}
      </div>
    ),
    "Changed before": (changes.length > 0 || seenSince || !partial) && (
      <>
        {changes.length > 0 && <Changes changes={changes} began={began} />}
        {seenSince && <span class="muted">The server knows no changes before {dayAndSecond(seenSince)}.</span>}
        {!seenSince && changes.length === 0 && "nothing for a day"}
      </>
    ),
    "Changed since": laterChanges.length > 0 && <Changes changes={laterChanges} began={began} />,
    "Not shown": partial && "suspects or changes outside your role or namespace",
    "Look at": commands.length > 0 && (
      <div>
        {commands.map((text) => (
          <div key={text}>
            <Command text={text} />
          </div>
        ))}
      </div>
    ),
  };
  return (
    <dl class="leads">
      {Object.entries(parts).map(
        ([label, content]) =>
          content && (
            <Fragment key={label}>
              <dt>{label}</dt>
              <dd>{content}</dd>
            </Fragment>
          ),
      )}
    </dl>
  );
}
