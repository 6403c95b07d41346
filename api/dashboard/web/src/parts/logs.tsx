import { useEffect, useState } from "preact/hooks";
import { asError, sleep, stream } from "../data/client";
import { containersOf } from "../data/containers";
import { withoutColors } from "../data/format";
import { untilReconnect } from "../data/freshness";
import { apiPath, podKind } from "../data/kinds";
import { retryDelay } from "../data/poll";
import type { Route } from "../data/route";
import type { KubeObject } from "../data/types";
import { Notice, Search } from "./basics";
import { LogView } from "./logview";

const tailLines = 1000;
const maxLength = 256 * 1024;

/** After a reconnect the tail is read again and replaces the text, so no line appears twice. */
function useLog(path: string) {
  const [text, setText] = useState("");
  const [error, setError] = useState<Error>();
  useEffect(() => {
    const stop = new AbortController();
    let latest = "";
    const render = setInterval(() => setText(latest), 200);
    void (async () => {
      while (!stop.signal.aborted) {
        let received = "";
        try {
          await stream(path, "*/*", untilReconnect(stop.signal), (chunk) => {
            received = (received + chunk).slice(-maxLength);
            latest = received || latest;
            setError(undefined);
          });
          await sleep(5000); // the container has ended, and may restart
        } catch (caught) {
          if (!stop.signal.aborted) setError(asError(caught));
          await sleep(retryDelay(caught));
        }
      }
    })();
    return () => {
      stop.abort();
      clearInterval(render);
    };
  }, [path]);
  return { text, error };
}

export function Logs({ pod, route }: { pod: KubeObject; route: Route }) {
  const { metadata } = pod;
  const names = containersOf(pod).map((c) => c.name);
  const [container, setContainer] = useState(names.find((name) => name === route.container) ?? names[0] ?? "");
  const [previous, setPrevious] = useState(!!route.previous);
  const [search, setSearch] = useState("");
  const query = new URLSearchParams({
    container,
    tailLines: `${tailLines}`,
    [previous ? "previous" : "follow"]: "true",
  });
  const { text, error } = useLog(`${apiPath(podKind, metadata.namespace, metadata.name)}/log?${query}`);
  const lines = withoutColors(text)
    .split("\n")
    .filter((line) => line.toLowerCase().includes(search.toLowerCase()));
  return (
    <>
      <div class="controls">
        <select aria-label="Container" value={container} onChange={(e) => setContainer(e.currentTarget.value)}>
          {names.map((name) => (
            <option key={name}>{name}</option>
          ))}
        </select>
        <label class="grow">
          <input type="checkbox" checked={previous} onChange={() => setPrevious(!previous)} /> Previous run
        </label>
        <Search value={search} onInput={setSearch} />
      </div>
      <Notice error={error} loaded={text ? true : undefined} />
      <LogView>{lines.join("\n") || <span class="muted">No lines.</span>}</LogView>
    </>
  );
}
