import { useEffect, useErrorBoundary, useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { asError, codeOf, proxied } from "./data/client";
import { ClusterContext, occasionOf, useStatus } from "./data/cluster";
import { second } from "./data/format";
import { type Freshness, useFreshness } from "./data/freshness";
import { discover } from "./data/kinds";
import { usePoll } from "./data/poll";
import { useOwnNamespaces } from "./data/report";
import { href, type Route, useRoute } from "./data/route";
import type { Session } from "./data/session";
import { useStaleReasons } from "./data/stale";
import { Backups } from "./pages/backups";
import { Deleted } from "./pages/deleted";
import { Detail } from "./pages/detail";
import { Drill } from "./pages/drill";
import { HistoryPage } from "./pages/history";
import { Kinds } from "./pages/kinds";
import { List } from "./pages/list";
import { Overview } from "./pages/overview";
import { SignIn } from "./pages/signin";
import { Sites } from "./pages/sites";
import { Volumes } from "./pages/volumes";
import { Workloads } from "./pages/workloads";
import { Badge, Notice } from "./parts/basics";
import { Navigation } from "./parts/navigation";

export function Shell({ session, onEnd }: { session: Session; onEnd: (error: Error) => void }) {
  const route = useRoute();
  const freshness = useFreshness();
  const status = useStatus();
  const [late, setLate] = useState(false);
  const occasion = occasionOf(status.value, freshness);
  const cluster = useMemo(() => ({ status, occasion, setLate }), [status, occasion]);
  const stale = useStaleReasons();
  const own = useOwnNamespaces();
  const [chosen, choose] = useState(sessionStorage.getItem("namespace") ?? session.namespace);
  useLayoutEffect(() => {
    if (own?.[0] && !chosen) choose(own[0]);
  }, [own?.join()]); // a later choice of all namespaces stands
  // A link to a list may name its own namespace, until the user chooses one.
  const linked = route.name ? undefined : route.namespace;
  const namespace = linked ?? chosen;
  const setNamespace = (name: string) => {
    choose(name);
    if (linked) location.hash = href({ ...route, namespace: undefined, search: undefined });
  };
  const main = useRef<HTMLElement>(null);
  const place = [route.name, route.namespace, route.kind, route.page, session.cluster, "Shepherd"]
    .filter(Boolean)
    .join(" · ");
  useLayoutEffect(() => sessionStorage.setItem("namespace", chosen), [chosen]);
  useLayoutEffect(() => {
    document.title = place;
    main.current?.focus({ preventScroll: true });
    scrollTo(0, 0);
  }, [place]);

  // Behind `sheepctl ui`, the session goes on when the kubeconfig's credential is renewed.
  const refusal = codeOf(freshness.error) === 401 ? freshness.error : undefined;
  useEffect(() => {
    if (refusal && !proxied) onEnd(refusal);
  }, [refusal, onEnd]);

  if (refusal) return proxied ? <SignIn error={refusal} /> : null;
  return (
    <div class="shell">
      <Navigation session={session} route={route} namespace={namespace} own={own} onNamespace={setNamespace}>
        <Liveness freshness={freshness} late={late} stale={stale.length > 0} />
      </Navigation>
      <main ref={main} tabIndex={-1} class={freshness.error ? "stale" : late ? "late" : undefined}>
        {freshness.error && <StaleBanner {...freshness} />}
        {!freshness.error && stale.length > 0 && (
          <p class="notice warning banner message" role="alert">
            <strong>Stale data.</strong> A part of this page is not updated: {stale.join("; ")}
          </p>
        )}
        <ClusterContext.Provider value={cluster}>
          <Page key={place} route={route} namespace={namespace} stale={freshness.error} />
        </ClusterContext.Provider>
      </main>
    </div>
  );
}

function Liveness({ freshness, late, stale }: { freshness: Freshness; late: boolean; stale: boolean }) {
  if (freshness.error || stale) return <Badge tone="warning">Stale</Badge>;
  if (late) return <Badge tone="warning">Late</Badge>;
  return freshness.confirmed ? <Badge tone="ok">Live</Badge> : null;
}

function StaleBanner({ confirmed, error }: Freshness) {
  return (
    <p class="notice warning banner" role="alert" title={error?.message}>
      <strong>Stale data.</strong> {confirmed && `Last confirmed at ${second(confirmed)}. `}
      The cluster has no leader or cannot be reached.{" "}
      {proxied ? "Check the servers, and that sheepctl ui still runs." : "Try another server."} The page reconnects by
      itself.
    </p>
  );
}

function Page({ route, namespace, stale }: { route: Route; namespace: string; stale?: Error }) {
  const [crash] = useErrorBoundary();
  const { value: kinds, error } = usePoll(route.kind || route.page === "kinds" ? "kinds" : "", 15_000, discover);
  if (crash) return <Notice error={asError(crash)} />;
  if (route.page === "history") return <HistoryPage namespace={namespace} route={route} />;
  if (route.page === "drill") return <Drill namespace={namespace} />;
  if (route.page === "workloads") return <Workloads namespace={namespace} />;
  if (route.page === "deleted") return <Deleted namespace={namespace} />;
  if (route.page === "sites") return <Sites namespace={namespace} route={route} />;
  if (route.page === "volumes") return <Volumes namespace={namespace} />;
  if (route.page === "backups") return <Backups namespace={namespace} />;
  if (!route.kind && route.page !== "kinds") return <Overview namespace={namespace} stale={stale} />;
  if (!kinds) return <Notice error={error} loaded={false} />;
  if (!route.kind) return <Kinds kinds={kinds} namespace={namespace} />;
  const kind = kinds.find((k) => k.id === route.kind);
  if (!kind) return <p class="empty">This cluster has no kind “{route.kind}”.</p>;
  return route.name ? (
    <Detail kind={kind} kinds={kinds} route={route} />
  ) : (
    <List kind={kind} namespace={namespace} route={route} />
  );
}
