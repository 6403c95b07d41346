// Unsaved edits. They outlast a visit to another page and the end of a session, but stay out of storage: they may
// hold Secrets.

export interface Draft {
  /** The version that the edit began from. */
  base: string;
  text: string;
}

/** By API path. */
export const drafts = new Map<string, Draft>();

export const hasUnsavedEdit = () => [...drafts.values()].some((draft) => draft.text !== draft.base);

addEventListener("beforeunload", (e) => hasUnsavedEdit() && e.preventDefault());
