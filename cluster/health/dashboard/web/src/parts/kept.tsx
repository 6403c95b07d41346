import { ago, bytes, dayAndMinute, sentence } from "../data/format";
import { type KeptVolume, useReport } from "../data/report";
import { Folded, Section } from "./basics";
import { WithCommands } from "./findings";

/** The volumes of deleted claims, for a page that has no report of its own. */
export function KeptIn({ namespace }: { namespace: string }) {
  return <Kept volumes={useReport(namespace).value?.kept ?? []} />;
}

export function Kept({ volumes }: { volumes: KeptVolume[] }) {
  if (volumes.length === 0) return null;
  return (
    <Section title="Kept data of deleted claims" aside="A full disk may erase it sooner">
      <Folded items={volumes} first={5}>
        {(v) => (
          <li key={v.volume} class="kept">
            <div>
              <h3>
                {v.namespace}/{v.claim}
              </h3>
              <p>
                {v.namespaceDeleted ? "Its namespace was deleted" : "It was deleted"} {ago(v.deleted)}.{" "}
                <strong>Its data is kept until {dayAndMinute(Date.parse(v.until))}.</strong>
              </p>
              <p class="muted">
                <WithCommands text={sentence(`to get it back, ${v.remedy}.`)} />
              </p>
              <small class="muted">
                {[v.volume, bytes(v.size), v.node && `on ${v.node}`].filter(Boolean).join(" · ")}
              </small>
            </div>
          </li>
        )}
      </Folded>
    </Section>
  );
}
