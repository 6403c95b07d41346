import { Fragment } from "preact";
import { dayAndSecond, duration } from "../data/format";
import { type Change, findingHref, type Lead, type Leads } from "../data/report";
import { href } from "../data/route";

/** The subject of a lead, as a link if its object still exists. */
function Subject({ lead, gone }: { lead: Lead; gone?: boolean }) {
  const link = !gone && findingHref({ ...lead, name: lead.subject.split("/").at(-1) });
  return link ? <a href={link}>{lead.subject}</a> : lead.subject;
}

interface ChangesProps {
  changes: Change[];
  began?: string;
  side: "before" | "after";
}

/** The server has chosen the side. It allows for a start that has lost its fraction of a second. */
function Changes({ changes, began, side }: ChangesProps) {
  const when = ({ time }: Change) => {
    if (!began) return dayAndSecond(time);
    const after = (Date.parse(time) - Date.parse(began)) / 1000;
    return `${duration(Math.max(side === "after" ? after : -after, 0))} ${side}`;
  };
  return (
    <div class="changes">
      {changes.map((c) => (
        <div key={c.subject + c.time}>
          <time dateTime={c.time} title={dayAndSecond(c.time)}>
            {when(c)}
          </time>
          <span>
            <Subject lead={c} gone={c.action === "deleted"} /> was {c.action}
            {c.by && ` by ${c.by}`}
            {c.fields && (
              <span class="muted">
                : {c.fields.join(", ")}
                {c.moreFields && " and more"}
              </span>
            )}
          </span>
        </div>
      ))}
    </div>
  );
}

/** A command that looks into a pod has that pod as a link. That of logs opens what the command prints. */
function Command({ text }: { text: string }) {
  const [, verb, name, rest = ""] = /^(sheepctl (?:logs|network trace) )(\S+)( .*)$/.exec(text) ?? [];
  const flagValue = (flag: string) => new RegExp(` ${flag} (\\S+)`).exec(rest)?.[1];
  const pod = { kind: "pods", namespace: flagValue("-n"), name };
  if (!verb || !pod.namespace) return <code>{text}</code>;
  const logs = { tab: "Logs", container: flagValue("-c"), previous: rest.includes(" --previous") ? "true" : "" };
  return (
    <code>
      {verb}
      <a href={href(verb.includes("logs") ? { ...pod, ...logs } : pod)}>{name}</a>
      {rest}
    </code>
  );
}

/** What doctor prints too. A change has its distance from the start of the problem, or else its time. */
export function LeadList({ leads }: { leads?: Leads }) {
  if (!leads) return null;
  const { began, suspects = [], changes = [], laterChanges = [], commands = [], seenSince, partial } = leads;
  const parts = {
    Began: began && changes.length + laterChanges.length > 0 && dayAndSecond(began),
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
    "Changed before": (changes.length > 0 || seenSince || (!partial && !leads.periodic)) && (
      <>
        {changes.length > 0 && <Changes changes={changes} began={began} side="before" />}
        {seenSince && <span class="muted">The server knows no changes before {dayAndSecond(seenSince)}.</span>}
        {!seenSince && changes.length === 0 && "nothing for a day"}
      </>
    ),
    "Changed since": laterChanges.length > 0 && <Changes changes={laterChanges} began={began} side="after" />,
    "Left out": leads.periodic && `periodic edits of ${leads.periodic.map((lead) => lead.subject).join(", ")}`,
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
