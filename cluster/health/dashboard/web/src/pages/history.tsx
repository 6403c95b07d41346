import { useEffect, useLayoutEffect, useState } from "preact/hooks";
import { dayAndMinute } from "../data/format";
import { beginningOf, type History, useHistory } from "../data/history";
import { href, objectHref, type Route } from "../data/route";
import { Folded, Notice, Search, Section } from "../parts/basics";
import { Incidents } from "../parts/incidents";
import { KeptIn } from "../parts/kept";
import { availabilityOf, downtimeOf, Lanes, type Period } from "../parts/lanes";
import { TrafficPlots, UsagePlots } from "../parts/plots";
import { siteHref, siteKey, siteName } from "../parts/sites";

const ranges = [
  { since: "1h", name: "Hour", hours: 1 },
  { since: "24h", name: "Day", hours: 24 },
  { since: "7d", name: "Week", hours: 7 * 24 },
  { since: "30d", name: "30 days", hours: 30 * 24 },
];
const typingPause = 300;

/** The shortest range that shows all that a young cluster has recorded. */
function fittingRange(history: History) {
  const age = Date.parse(history.time) - beginningOf(history);
  return ranges.find((range) => age <= range.hours * 3_600_000)?.since ?? "30d";
}

export function HistoryPage({ namespace, route }: { namespace: string; route: Route }) {
  const { since = "30d", search = "" } = route;
  const { value: history, error } = useHistory(since, namespace, search.trim());
  const [typed, setTyped] = useState(search);
  useLayoutEffect(() => setTyped(search), [search]);
  useEffect(() => {
    const timer = setTimeout(
      () => typed !== search && location.replace(href({ ...route, search: typed })),
      typingPause,
    );
    return () => clearTimeout(timer);
  }, [typed, search, route]);
  useLayoutEffect(() => {
    if (history && !route.since) location.replace(href({ ...route, since: fittingRange(history) }));
  }, [history, route]);
  return (
    <>
      <header>
        <div>
          <h1>History</h1>
          <p class="muted">
            What has happened in {namespace || "all namespaces"}, in your time zone
            {history?.partial && " · Your role shows only a part of the cluster"}
          </p>
        </div>
        <div class="controls">
          <nav class="ranges" aria-label="Range">
            {ranges.map((range) => (
              <a
                key={range.since}
                href={href({ ...route, since: range.since })}
                aria-current={range.since === route.since ? "page" : undefined}
              >
                {range.name}
              </a>
            ))}
          </nav>
          <Search value={typed} onInput={setTyped} />
        </div>
      </header>
      <Notice error={error} loaded={!!history} />
      {history?.warnings?.map((warning) => (
        <p key={warning} role="status" class="notice warning">
          Warning: {warning}.
        </p>
      ))}
      <KeptIn namespace={namespace} />
      {history && route.since && <Past history={history} />}
    </>
  );
}

function Past({ history }: { history: History }) {
  const [chosen, choose] = useState<Period>();
  const plotted = "Means of five minutes, for a day at most";
  const choice = chosen && (
    <>
      {chosen.map(dayAndMinute).join(" to ")} ·{" "}
      <button type="button" class="plain" onClick={() => choose(undefined)}>
        Whole range
      </button>
    </>
  );
  return (
    <>
      <Lanes history={history} chosen={chosen} onChoose={choose} />
      <Section title="Incidents and changes" aside={choice ?? "Select a mark to see what happened around it"}>
        <Incidents history={history} period={chosen} />
      </Section>
      {history.sites.length > 0 && (
        <Section title="Sites" aside={plotted}>
          <Folded items={history.sites} first={6}>
            {(site) => (
              <li key={siteKey(site)} class="plotted">
                <div>
                  <h3>
                    {site.removed ? `${siteName(site)} (removed)` : <a href={siteHref(site)}>{siteName(site)}</a>}
                  </h3>
                  <p>Availability {availabilityOf(site)}</p>
                  <small class="muted">{downtimeOf({ ...site, upSeconds: 0 })}</small>
                </div>
                <TrafficPlots site={site} axis={history.plots} />
              </li>
            )}
          </Folded>
        </Section>
      )}
      {history.nodes.length > 0 && (
        <Section title="Nodes" aside={plotted}>
          <Folded items={history.nodes} first={6}>
            {(node) => (
              <li key={node.name} class="plotted">
                <h3>{node.removed ? `${node.name} (removed)` : <a href={objectHref("nodes", node)}>{node.name}</a>}</h3>
                <UsagePlots node={node} axis={history.plots} />
              </li>
            )}
          </Folded>
        </Section>
      )}
    </>
  );
}
