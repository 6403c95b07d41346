import type { ComponentChildren } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { asError, codeOf } from "../data/client";
import { Notice } from "./basics";

interface Props {
  verb: string;
  subject: string;
  danger?: boolean;
  disabled?: boolean;
  children: ComponentChildren;
  run: (form: FormData) => Promise<unknown>;
}

/** A button that asks before it acts. What it asked stays fixed, however the object changes meanwhile. */
export function Confirm(props: Props) {
  const [asked, setAsked] = useState<Props>();
  return (
    <>
      <button type="button" disabled={props.disabled} onClick={() => setAsked(props)}>
        {props.verb}
      </button>
      {asked && <Dialog {...asked} onClose={() => setAsked(undefined)} />}
    </>
  );
}

function Dialog({ verb, subject, danger, children, run, onClose }: Props & { onClose: () => void }) {
  const dialog = useRef<HTMLDialogElement>(null);
  const [busy, setBusy] = useState(false);
  const [error, setError] = useState<Error>();
  useLayoutEffect(() => dialog.current?.showModal(), []);
  const close = () => dialog.current?.close();
  const submit = (form: HTMLFormElement) => {
    setBusy(true);
    setError(undefined);
    run(new FormData(form)).then(close, (caught) => {
      setBusy(false);
      setError(asError(caught));
    });
  };
  return (
    <dialog
      ref={dialog}
      aria-label={`${verb} ${subject}`}
      onClose={onClose}
      onCancel={(e) => busy && e.preventDefault()}
    >
      <form
        onSubmit={(e) => {
          e.preventDefault();
          submit(e.currentTarget);
        }}
      >
        <h2>
          {verb} {subject}?
        </h2>
        {children}
        <Notice error={error} />
        {error && (!codeOf(error) || codeOf(error) >= 500) && (
          <p>The change may have been made. Check before you repeat it.</p>
        )}
        <footer>
          <button type="button" disabled={busy} onClick={close}>
            Cancel
          </button>
          <button type="submit" disabled={busy} class={danger ? "primary failed" : "primary ok"}>
            {busy ? "Working…" : verb}
          </button>
        </footer>
      </form>
    </dialog>
  );
}
