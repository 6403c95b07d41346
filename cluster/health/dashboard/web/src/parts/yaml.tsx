import { useRef, useState } from "preact/hooks";
import { useAccess } from "../data/access";
import { asError, request } from "../data/client";
import { drafts } from "../data/drafts";
import { read, readable } from "../data/edit";
import { apiPath, type Kind } from "../data/kinds";
import { usePoll } from "../data/poll";
import type { Metadata } from "../data/types";
import { Notice } from "./basics";
import { Editor } from "./editor";

/** A draft stays on screen when its object is deleted, so metadata may have only the name. */
export function Yaml({ kind, metadata }: { kind: Kind; metadata: Metadata }) {
  const path = apiPath(kind, metadata.namespace, metadata.name);
  const [editing, setEditing] = useState(drafts.has(path));
  const [hidden, setHidden] = useState(kind.id === "secrets" && !editing);
  const [saved, setSaved] = useState(false);
  const [error, setError] = useState<Error>();
  const writable = useAccess(metadata.namespace).can("update", kind, metadata.name) && kind.verbs.includes("update");
  const edit = () =>
    read(kind, path).then(
      ({ text }) => {
        drafts.set(path, { base: text, text });
        setError(undefined);
        setEditing(true);
      },
      (caught) => setError(asError(caught)),
    );
  const close = (saved: boolean) => {
    drafts.delete(path);
    setSaved(saved);
    setEditing(false);
  };
  if (editing) return <Editor kind={kind} path={path} onClose={close} />;
  if (!metadata.uid) return null;
  if (hidden)
    return (
      <p class="card empty">
        <button type="button" onClick={() => setHidden(false)}>
          Show the Secret’s contents
        </button>
      </p>
    );
  return (
    <section>
      {writable && (
        <div class="controls">
          <button type="button" onClick={edit}>
            Edit
          </button>
          <span role="status" class="muted">
            {saved && "Your change was saved."}
          </span>
        </div>
      )}
      <Notice error={error} />
      <Text kind={kind} url={`${path}?${new URLSearchParams({ resourceVersion: metadata.resourceVersion ?? "" })}`} />
    </section>
  );
}

function Text({ kind, url }: { kind: Kind; url: string }) {
  const { value, error } = usePoll(url, 60_000, async (signal) =>
    readable(kind, await (await request(url, { accept: "application/yaml,application/json", signal })).text()),
  );
  const shown = useRef(""); // keeps the scroll position while the next version loads
  shown.current = value ?? shown.current;
  return (
    <>
      <Notice error={error} loaded={!!shown.current} />
      {shown.current && <pre class="card">{shown.current}</pre>}
    </>
  );
}
