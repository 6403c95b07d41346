// The timeline: a lane for each kind of incident and for each site, over one axis.
import { day, dayAndMinute, minute, preciseDuration } from "../data/format";
import { beginningOf, endsOf, type History, type Incident, type SiteHistory, timeOf, toneOf } from "../data/history";
import { siteKey, siteName } from "./sites";

export type Period = readonly [from: number, to: number];

const lanes = ["Failures", "Warnings", "Maintenance", "Releases"] as const;

/** Unknown time has no lane: it is drawn behind all of them. */
function laneOf({ status, cause }: Incident): (typeof lanes)[number] | undefined {
  if (cause.kind === "unknown") return undefined;
  if (status === "failed") return "Failures";
  if (["rollout", "namespace", "deletion", "edit"].includes(cause.kind)) return "Releases";
  return status === "ok" || cause.kind === "drill" || cause.kind === "command" ? "Maintenance" : "Warnings";
}

const minAxis = 2 * 60_000;

/** The drawn time. It leaves out the time before a young cluster was first observed. */
function axisOf(history: History): Period {
  const [from, end] = endsOf({ start: history.from }, history);
  const age = Math.max(1.05 * (end - beginningOf(history)), minAxis);
  return [Math.max(from, end - age), end];
}

function place(history: History, [from, to]: Period) {
  const [start, end] = axisOf(history);
  const percent = (ms: number) => Math.min(Math.max((100 * (ms - start)) / (end - start), 0), 100);
  return { left: `${percent(from).toFixed(4)}%`, width: `${(percent(to) - percent(from)).toFixed(4)}%` };
}

/** Round local times, at most seven. */
function ticks(history: History) {
  const [start, end] = axisOf(history);
  const step = [1, 5, 10, 60, 240, 1440].find((minutes) => end - start <= 7 * minutes * 60_000) ?? 5 * 1440;
  const margin = (end - start) / 40;
  const found: number[] = [];
  for (let minutes = 0; ; minutes += step) {
    const tick = new Date(start).setHours(0, minutes, 0, 0);
    if (!(tick < end - margin)) return found;
    if (tick > start + margin) found.push(tick);
  }
}

export const availabilityOf = ({ availability }: SiteHistory) =>
  availability === null ? "unknown" : `${availability}%`;

export const downtimeOf = ({ upSeconds, downSeconds, unknownSeconds }: SiteHistory) =>
  Object.entries({ up: upSeconds, down: downSeconds, unknown: unknownSeconds })
    .filter(([, seconds]) => seconds > 0)
    .map(([state, seconds]) => `${preciseDuration(seconds)} ${state}`)
    .join(" · ");

/** Takes unknown time off both ends of a period. */
function observedPart(history: History, [from, to]: Period): Period {
  const gaps = history.unknown.map((span) => endsOf(span, history));
  const first = gaps.find(([start, end]) => start <= from && from < end && end < to);
  const last = gaps.find(([start, end]) => from < start && start < to && to <= end);
  return [first?.[1] ?? from, last?.[0] ?? to];
}

/** A bar is red for the part of it in which the site was down, and pale if much of it is unknown. */
export function Bars({ site, history }: { site: SiteHistory; history: History }) {
  return (
    <div class="track bars" role="img" aria-label={`Availability: ${availabilityOf(site)}`}>
      {site.up.map((upSeconds, i) => {
        const from = timeOf(history.bars, i);
        const to = Math.min(timeOf(history.bars, i + 1), Date.parse(history.time));
        const downSeconds = site.down[i] ?? 0;
        const judged = upSeconds + downSeconds;
        const unknownSeconds = Math.floor((to - from) / 1000) - judged;
        const drawn = observedPart(history, [from, to]);
        const drawnSeconds = Math.max((drawn[1] - drawn[0]) / 1000, judged);
        const working = drawnSeconds - judged > Math.max(judged / 4, 15) ? "ok partly" : "ok";
        return (
          <i
            key={from}
            class={upSeconds > 0 ? working : "unobserved"}
            style={place(history, drawn)}
            title={`${dayAndMinute(from)}: ${downtimeOf({ ...site, upSeconds, downSeconds, unknownSeconds })}`}
          >
            {downSeconds > 0 && <span class="failed" style={{ "--down": downSeconds / drawnSeconds }} />}
          </i>
        );
      })}
    </div>
  );
}

interface Props {
  history: History;
  chosen?: Period;
  onChoose: (period: Period) => void;
}

// The marks are no tab stops: the list has the same incidents. Short ones are drawn over long ones.
function Marks({ history, incidents, onChoose }: Props & { incidents: Incident[] }) {
  const [start, end] = axisOf(history);
  const reach = (end - start) / 200; // about the width of a mark, which may hide others
  const marks = incidents.map((incident) => ({ ...incident, period: endsOf(incident, history) }));
  marks.sort((a, b) => b.period[1] - b.period[0] - (a.period[1] - a.period[0]));
  return (
    <div class="track">
      {marks.map(({ cause, status, period }) => (
        <button
          key={cause.id}
          type="button"
          tabIndex={-1}
          class={`mark ${toneOf({ status })}`}
          style={place(history, period)}
          title={`${dayAndMinute(period[0])} ${cause.subject}: ${cause.message}`}
          onClick={() => onChoose([Math.max(period[0] - reach, start), Math.min(period[1] + reach, end)])}
        />
      ))}
    </div>
  );
}

const maxSites = 8;

export function Lanes(props: Props) {
  const { history, chosen } = props;
  const hidden = history.sites.length - maxSites;
  return (
    <div class="card padded">
      <div class="lanes">
        <div class="backdrop">
          {history.unknown.map((span) => (
            <i key={span.start} class="unobserved" style={place(history, endsOf(span, history))} />
          ))}
          {chosen && <i class="chosen" style={place(history, chosen)} />}
          {ticks(history).map((tick) => (
            <span key={tick} class="tick" style={place(history, [tick, tick])}>
              <small>{minute(tick) === "00:00" ? day(tick) : minute(tick)}</small>
            </span>
          ))}
        </div>
        {lanes.map((name) => {
          const incidents = history.incidents.filter((incident) => laneOf(incident) === name);
          if (incidents.length === 0 && history.partial) return null; // there may be some that the user cannot see
          return (
            <div key={name} class="lane muted">
              <span>{name}</span>
              <Marks {...props} incidents={incidents} />
              <span>{incidents.length}</span>
            </div>
          );
        })}
        {history.sites.slice(0, maxSites).map((site) => (
          <div key={siteKey(site)} class="lane">
            <strong title={`${siteName(site)} of ${site.namespace}/${site.name}`}>{siteName(site)}</strong>
            <Bars site={site} history={history} />
            <strong title={downtimeOf(site)}>{availabilityOf(site)}</strong>
          </div>
        ))}
      </div>
      <footer class="legend muted">
        <span class="grow">{hidden > 0 && `The least available sites. ${hidden} more are listed below.`}</span>
        {Object.entries({
          ok: "Up",
          failed: "Failed",
          warning: "Warning",
          change: "Change",
          unobserved: "Unknown",
        }).map(([tone, name]) => (
          <span key={tone}>
            <i class={tone} /> {name}
          </span>
        ))}
      </footer>
    </div>
  );
}
