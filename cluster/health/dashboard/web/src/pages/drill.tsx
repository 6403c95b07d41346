import { useState } from "preact/hooks";
import { useAccess } from "../data/access";
import { asError, proxied, request } from "../data/client";
import { download } from "../data/download";
import { sentence } from "../data/format";
import { usePoll } from "../data/poll";
import { Badge, Notice, Section } from "../parts/basics";
import { Confirm } from "../parts/confirm";

interface State {
  faults: { name: string; description: string; injected: boolean }[];
  running: boolean;
  phase?: string;
  /** The SVG document that the report shows too. */
  timeline?: string;
  passed?: boolean;
  stopped?: boolean;
  report?: string;
  error?: string;
}

const path = "/local/drill";

export function Drill({ namespace }: { namespace: string }) {
  const { value: state, error } = usePoll<State>(proxied ? path : "", 400);
  const [fault, setFault] = useState("transfer");
  const access = useAccess();
  const allowed = access.canPath(
    "post",
    fault === "transfer" ? "/shepherd/v1/transfer" : `/shepherd/v1/faults/${fault}`,
  );
  const start = (form: FormData) =>
    request(path, {
      method: "POST",
      body: {
        fault,
        namespace,
        rounds: Number(form.get("rounds")),
        podImage: form.get("image"),
        probes: form.getAll("probe").filter(Boolean),
      },
    });
  return (
    <>
      <header>
        <div>
          <h1>Drill</h1>
          <p class="muted">Cause a fault under load, and see what applications would notice.</p>
        </div>
        {access.known && !allowed && <p class="muted">Your role does not let you cause this fault.</p>}
        {allowed && proxied && (
          <Confirm verb="Start drill" subject={`“${fault}”`} danger disabled={!state || state.running} run={start}>
            <p>
              The fault hits this cluster, and requests may pause. The drill writes test objects to the namespace{" "}
              {namespace || "default"} and removes them afterwards.
            </p>
            <label>
              Rounds <input name="rounds" type="number" required min={1} defaultValue="1" />
            </label>
            <label>
              URL of your Service to probe (optional) <input name="probe" type="url" />
            </label>
            <label>
              Image for timing a new pod (optional) <input name="image" />
            </label>
          </Confirm>
        )}
      </header>
      {proxied ? (
        <Notice error={error} loaded={!!state} />
      ) : (
        <p class="card empty">
          A drill must outlive the server that it hits. Open the dashboard with <code>sheepctl ui</code> to start one.
        </p>
      )}
      {state && (state.running || state.report || state.error) && <Run {...state} />}
      <div class="grid" role="radiogroup" aria-label="Fault">
        {state?.faults.map((f) => (
          <label key={f.name} class="card padded">
            <span class="controls">
              <input type="radio" name="fault" checked={f.name === fault} onChange={() => setFault(f.name)} />
              <strong class="grow">{f.name}</strong>
              <span class="chip unknown">{f.injected ? "injected in the process" : "real"}</span>
            </span>
            <span class="muted">{f.description}</span>
          </label>
        ))}
      </div>
    </>
  );
}

const saveReport = async () => download("drill.html", await (await request(`${path}/report`)).blob());

/** As an image, the SVG can run nothing. It inherits nothing either, so it is given the text color. */
const image = (svg: string) =>
  `data:image/svg+xml,${encodeURIComponent(svg.replace("<svg ", `<svg color="${getComputedStyle(document.body).color}" `))}`;

function Run({ running, phase, timeline, passed, stopped, report, error }: State) {
  const [failure, setFailure] = useState<Error>();
  const attempt = (action: Promise<unknown>) => action.then(() => undefined, asError).then(setFailure);
  const verdict = passed ? (
    <Badge tone="ok">Passed</Badge>
  ) : (
    <Badge tone={stopped ? "unknown" : "failed"}>{stopped ? "Stopped" : report ? "Failed" : "Not completed"}</Badge>
  );
  return (
    <Section title="Timeline">
      <div class="card padded">
        <header>
          <span role="status">{running ? (phase ?? "Preparing…") : verdict}</span>
          {running && (
            <button type="button" onClick={() => attempt(request(path, { method: "DELETE" }))}>
              Stop
            </button>
          )}
          {report && (
            <button type="button" onClick={() => attempt(saveReport())}>
              Download report
            </button>
          )}
        </header>
        <Notice error={failure} />
        {error && (stopped ? <p class="muted">{sentence(error)}</p> : <Notice error={new Error(error)} />)}
        {timeline && (
          <div class="timeline">
            <img src={image(timeline)} alt="Timeline of acknowledged requests, the fault and the election" />
          </div>
        )}
        {report && <pre class="report">{report}</pre>}
      </div>
    </Section>
  );
}
