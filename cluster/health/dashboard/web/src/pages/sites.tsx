import { useLayoutEffect, useMemo, useState } from "preact/hooks";
import { ago, count, date, dayAndSecond, preciseDuration, sentence, until } from "../data/format";
import { endsOf, type History, type HistoryEvent, useHistory } from "../data/history";
import { adviceOf, type Finding, type Site, useReport } from "../data/report";
import { href, objectHref, type Route } from "../data/route";
import { Facts, Notice, Search, useFold } from "../parts/basics";
import { Inherited, Remedy, Title, WithPods } from "../parts/findings";
import { availabilityOf, Bars, downtimeOf } from "../parts/lanes";
import { LeadList } from "../parts/leads";
import { TrafficPlots } from "../parts/plots";
import { SiteState, siteKey, siteName } from "../parts/sites";

/** A card has about 150 elements, so the page draws only the first ones. The report has the worst sites first. */
const firstCards = 20;
const moreCards = 50;

export function Sites({ namespace, route }: { namespace: string; route: Route }) {
  const { value: report, error } = useReport(namespace);
  const past = useHistory("30d", namespace, "host/");
  const [search, setSearch] = useState("");
  useLayoutEffect(() => setSearch(route.search ?? ""), [route]);
  const sites = report?.sites;
  const found = sites?.filter((s) => `${s.host} ${s.namespace}/${s.name}`.includes(search.trim().toLowerCase()));
  const { shown, button } = useFold(found ?? [], firstCards, moreCards);
  return (
    <>
      <header>
        <div>
          <h1>Sites</h1>
          {sites && (
            <p class="muted">
              {count(sites.length, "host")} of Ingresses and Gateways in {namespace || "all namespaces"}
            </p>
          )}
        </div>
        <Search value={search} onInput={setSearch} />
      </header>
      <Notice error={error} loaded={!!sites} />
      {sites?.length === 0 && (
        <p class="card empty">
          No site is published. <code>sheepctl publish SERVICE HOST</code> publishes one with a certificate.
        </p>
      )}
      {!!sites?.length && found?.length === 0 && <p class="card empty">No sites found.</p>}
      <div class="stack">
        {shown.map((site) => (
          <SiteCard
            key={siteKey(site)}
            site={site}
            causes={report?.findings ?? []}
            history={past.error ? undefined : past.value}
          />
        ))}
        {button && <p>{button}</p>}
      </div>
    </>
  );
}

/** When the site's worst problem began. The history dates the problems that the report does not. */
function startOf({ findings = [], status }: Site, causes: Finding[], history?: History) {
  const starts = findings
    .filter((f) => f.status === status && status !== "ok")
    .flatMap((f) => {
      const isIt = (e: HistoryEvent) =>
        !e.end && e.check === f.check && e.subject === f.subject && e.namespace === f.namespace;
      return f.since ?? history?.events.find(isIt)?.start ?? causes.find((c) => c.key === f.causedBy)?.since ?? [];
    });
  return starts.sort((a, b) => Date.parse(a) - Date.parse(b))[0];
}

function SiteCard({ site, causes, history }: { site: Site; causes: Finding[]; history?: History }) {
  const key = siteKey(site);
  const failing = site.status === "failed";
  const since = startOf(site, causes, history);
  const past = useMemo(
    () => history && <SitePast id={key} failing={failing} history={history} />,
    [key, failing, history],
  );
  const { host, port, https, certificate, namespace } = site;
  const url = `${https ? "https" : "http"}://${host}${port && port !== (https ? 443 : 80) ? `:${port}` : ""}`;
  const noCertificate = site.findings?.some((f) => f.check === "site-certificate") ? "None" : "Not shown to your role";
  return (
    <article class={`card padded marked ${site.status}`}>
      <header>
        <h2>
          {/^[\w.-]+$/.test(host) ? (
            <a href={url} target="_blank" rel="noreferrer">
              {url}
            </a>
          ) : (
            siteName(site)
          )}
        </h2>
        <SiteState {...site} />
      </header>
      {since && (
        <p>
          <strong>Since {dayAndSecond(since)}</strong> <span class="muted">({ago(since)})</span>
        </p>
      )}
      {!site.findings?.length && <p>{sentence(site.summary)}</p>}
      {site.findings?.map((f) => {
        const cause = causes.find((c) => c.key === f.causedBy);
        return (
          <div key={f.key} class={`finding ${f.status}`}>
            <p class="title">
              <WithPods text={sentence(f.message)} namespace={f.namespace} />
            </p>
            {f.detail && (
              <p class="message muted">
                <WithPods text={f.detail} namespace={f.namespace} />
              </p>
            )}
            {cause && (
              <p>
                Cause: <Title finding={cause} />
              </p>
            )}
            <Inherited finding={f} />
            <LeadList leads={f.leads} />
            <Remedy text={adviceOf(cause ?? f)} />
          </div>
        );
      })}
      {!failing && history && <LastFailure site={site} history={history} />}
      {past}
      <Facts
        facts={[
          [
            site.kind,
            <a key="owner" href={objectHref(site.resource, site)}>
              {namespace}/{site.name}
            </a>,
          ],
          [
            "Service",
            site.services?.map((name) => (
              <a key={name} href={objectHref("services", { namespace, name })}>
                {name}{" "}
              </a>
            )),
          ],
          ["Address", site.addresses?.join(", ")],
          ["Certificate", https ? (certificate ? certificate.secret : noCertificate) : "None: HTTP only"],
          ["Issuer", certificate?.issuer],
          ["Valid for", certificate?.hosts?.join(", ")],
          ["Expires", certificate && `${date(certificate.notAfter)} (${until(certificate.notAfter)})`],
          ["Renewal", certificate && (certificate.renewAt ? date(certificate.renewAt) : "Not by the cluster")],
        ]}
      />
    </article>
  );
}

/** The site's latest failure that has ended, with what had changed before it. */
function LastFailure({ site, history }: { site: Site; history: History }) {
  const isOfSite = (e: HistoryEvent) => e.subject === `host/${site.host}` && e.namespace === site.namespace;
  const last = history.events.findLast((e) => isOfSite(e) && e.kind === "finding" && e.status === "failed" && e.end);
  if (!last) return null;
  const [start, end] = endsOf(last, history);
  return (
    <section aria-label="Last failure">
      <p>
        <strong>Last failure: {dayAndSecond(start)}</strong>{" "}
        <span class="muted">
          ({ago(last.start)}, for {preciseDuration((end - start) / 1000)})
        </span>{" "}
        {sentence(last.message)}
      </p>
      <LeadList leads={last.leads} />
    </section>
  );
}

function SitePast({ id, failing, history }: { id: string; failing: boolean; history: History }) {
  const site = history.sites.find((s) => siteKey(s) === id);
  if (!site) return null;
  const lags = failing && site.downSeconds === 0; // the history is written, and read, less often than the report
  return (
    <>
      <section aria-label="Availability">
        <header>
          <span>
            Availability in 30 days: <strong>{lags ? "this problem is not counted yet" : availabilityOf(site)}</strong>
          </span>
          <small class="muted">
            {downtimeOf(site)} ·{" "}
            <a href={href({ page: "history", namespace: site.namespace, search: site.host })}>History</a>
          </small>
        </header>
        <Bars site={site} history={history} />
      </section>
      <TrafficPlots site={site} axis={history.plots} />
    </>
  );
}
