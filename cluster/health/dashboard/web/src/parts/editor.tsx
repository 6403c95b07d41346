import { useState } from "preact/hooks";
import { asError, isInDoubt } from "../data/client";
import { type Draft, drafts } from "../data/drafts";
import { Conflict, hunks, preview, type Rebased, rebase, save } from "../data/edit";
import { some } from "../data/format";
import type { Kind } from "../data/kinds";
import { Notice } from "./basics";
import { Confirm } from "./confirm";

interface Review {
  result: string;
  warnings: string[];
  /** How another change was dealt with. */
  note?: string;
}

const merged = "Somebody else has changed this object meanwhile. Their change is kept, and yours is applied on top.";
const decided = {
  mine: "Your values replace theirs, as marked. Their other changes are kept.",
  theirs: "Their values are kept, and your other changes are applied on top.",
};

/** Edit, review a dry run, save. Whatever fails, the text stays. */
export function Editor({ kind, path, onClose }: { kind: Kind; path: string; onClose: (saved: boolean) => void }) {
  const [draft, setDraft] = useState(drafts.get(path) ?? { base: "", text: "" });
  const [review, setReview] = useState<Review>();
  const [error, setError] = useState<Error>();
  const [conflict, setConflict] = useState<Rebased>();
  const [busy, setBusy] = useState(false);
  const keep = (next: Draft) => {
    drafts.set(path, next);
    setDraft(next);
    setConflict(undefined);
  };
  const check = async (next: Draft, note?: string) => {
    keep(next);
    setReview({ ...(await preview(kind, path, next)), note });
  };
  const attempt = async (action: () => Promise<unknown>) => {
    setBusy(true);
    setError(undefined);
    try {
      await action().catch((caught) => {
        if (!(caught instanceof Conflict)) throw caught;
        const rebased = rebase(kind, drafts.get(path) ?? draft, caught.latest);
        if (rebased.conflicts.length === 0) return check(rebased.drafts.mine, merged);
        setReview(undefined);
        setConflict(rebased);
      });
    } catch (caught) {
      setReview(undefined);
      setError(asError(caught));
    }
    setBusy(false);
  };
  const commit = () =>
    save(kind, path, draft).then(
      () => onClose(true),
      (caught) => {
        if (!isInDoubt(caught)) throw caught;
        throw new Error(`${asError(caught).message}. The change may have been saved: review it again to see.`);
      },
    );

  if (review) {
    const changed = review.result !== draft.base;
    return (
      <section aria-label="Review">
        <header>
          <p class="muted">
            {changed ? "The servers accept this change. Nothing is saved yet." : "Nothing would change."}
          </p>
          <div class="controls">
            <button type="button" disabled={busy} onClick={() => setReview(undefined)}>
              Back to the text
            </button>
            <button type="button" class="primary ok" disabled={busy || !changed} onClick={() => attempt(commit)}>
              Save
            </button>
          </div>
        </header>
        {[review.note, ...review.warnings].filter(Boolean).map((text) => (
          <p key={text} role="status" class="notice warning">
            {text}
          </p>
        ))}
        {changed && <Diff before={draft.base} after={review.result} />}
      </section>
    );
  }
  return (
    <section aria-label="Editor">
      <header>
        <p class="muted">
          You see the difference before anything is saved.
          {kind.id === "secrets" && " The values in stringData are plain text, not base64."}
        </p>
        <div class="controls">
          {draft.text === draft.base ? (
            <button type="button" onClick={() => onClose(false)}>
              Cancel
            </button>
          ) : (
            <Confirm verb="Discard" subject="your changes" danger disabled={busy} run={async () => onClose(false)}>
              <p>The text that you have written is lost.</p>
            </Confirm>
          )}
          <button type="button" class="primary ok" disabled={busy} onClick={() => attempt(() => check(draft))}>
            Review changes
          </button>
        </div>
      </header>
      <Notice error={error} />
      {conflict && (
        <>
          <div role="status" class="notice warning controls">
            <p class="grow">
              <strong>Conflict.</strong> Somebody else has also changed {some(conflict.conflicts)}. Nothing was saved.
              Their values are marked with -, and yours with +. All other changes of both stay, whichever you choose.
            </p>
            {(["theirs", "mine"] as const).map((side) => (
              <button
                key={side}
                type="button"
                disabled={busy}
                onClick={() => attempt(() => check(conflict.drafts[side], decided[side]))}
              >
                {side === "mine" ? "Use my values" : "Use their values"}
              </button>
            ))}
          </div>
          <Diff before={conflict.drafts.theirs.text} after={conflict.drafts.mine.text} />
        </>
      )}
      <textarea
        class="card editor"
        aria-label="YAML"
        spellcheck={false}
        autocapitalize="off"
        wrap="off"
        readOnly={busy}
        value={draft.text}
        onInput={(e) => keep({ ...draft, text: e.currentTarget.value })}
      />
    </section>
  );
}

function Diff({ before, after }: { before: string; after: string }) {
  return (
    <pre class="card diff">
      {hunks(before, after).map((hunk) => (
        <div key={hunk.oldStart} class="hunk">
          <span class="muted">Line {hunk.oldStart}</span>
          {hunk.lines.map((line, i) => {
            const Line = line[0] === "+" ? "ins" : line[0] === "-" ? "del" : "span";
            return <Line key={i}>{line}</Line>;
          })}
        </div>
      ))}
    </pre>
  );
}
