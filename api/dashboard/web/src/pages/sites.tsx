import { count, date, until } from "../data/format";
import { severity } from "../data/health";
import { usePoll } from "../data/poll";
import { objectHref } from "../data/route";
import type { Finding, Tone } from "../data/types";
import { Badge, Facts, Notice } from "../parts/basics";
import { Remedy } from "../parts/findings";

interface Site {
  host: string;
  port?: number;
  kind: string;
  resource: string;
  namespace: string;
  name: string;
  addresses?: string[];
  services?: string[];
  https: boolean;
  certificate?: { secret: string; issuer: string; hosts: string[] | null; notAfter: string; renewAt?: string };
  findings?: Finding[];
}

const states: Record<Tone, string> = {
  failed: "Failing",
  warning: "Needs attention",
  unknown: "Not checked",
  ok: "Published",
};
const toneOf = (site: Site) => site.findings?.map((f) => f.status).sort((a, b) => severity[a] - severity[b])[0] ?? "ok";

export function Sites({ namespace }: { namespace: string }) {
  const { value: sites, error } = usePoll<Site[]>(`/local/sites?${new URLSearchParams({ namespace })}`, 10_000);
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
      </header>
      <Notice error={error} loaded={!!sites} />
      {sites?.length === 0 && (
        <p class="card empty">
          No site is published. <code>sheepctl publish SERVICE HOST</code> publishes one with a certificate.
        </p>
      )}
      <div class="stack">
        {sites
          ?.toSorted((a, b) => severity[toneOf(a)] - severity[toneOf(b)])
          .map((site) => (
            <SiteCard key={[site.kind, site.namespace, site.name, site.host, site.port].join()} {...site} />
          ))}
      </div>
    </>
  );
}

function SiteCard(site: Site) {
  const { host, port, https, certificate, namespace } = site;
  const tone = toneOf(site);
  const url = `${https ? "https" : "http"}://${host}${port && port !== (https ? 443 : 80) ? `:${port}` : ""}`;
  const noCertificate = site.findings?.some((f) => f.check === "site-certificate") ? "None" : "Not shown to your role";
  return (
    <article class={`card padded marked ${tone}`}>
      <header>
        <h2>
          {/^[\w.-]+$/.test(host) ? (
            <a href={url} target="_blank" rel="noreferrer">
              {url}
            </a>
          ) : (
            host || "Any host"
          )}
        </h2>
        <Badge tone={tone}>{states[tone]}</Badge>
      </header>
      {site.findings?.map((f) => (
        <div key={f.message} class={`finding ${f.status}`}>
          <p class="title">{f.message}</p>
          <Remedy text={f.remedy} />
        </div>
      ))}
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
