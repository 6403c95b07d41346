import { useState } from "preact/hooks";
import { asError, codeOf, credential, proxied } from "../data/client";
import { hasUnsavedEdit } from "../data/drafts";
import { signIn } from "../data/session";
import { Notice } from "../parts/basics";

/** Says why there is no session. A first visit has no reason. */
function reasonOf(error: Error) {
  if (proxied || codeOf(error) !== 401) return error;
  return credential.get()
    ? new Error("Your session has ended, because its token has expired or was revoked.")
    : undefined;
}

export function SignIn({ error, onSignIn }: { error: Error; onSignIn?: () => void }) {
  const [refusal, setRefusal] = useState<Error>();
  return (
    <main class="card signin">
      <span class="logo" />
      <h1>Sign in to Shepherd</h1>
      {!proxied && <p class="muted">The cluster at {location.host}</p>}
      <Notice error={refusal ?? reasonOf(error)} />
      {hasUnsavedEdit() && <p>This tab keeps your unsaved edit, if you sign in as the same user. Do not reload it.</p>}
      <p>
        Run <code>sheepctl ui</code> and open the last link that it printed. It uses your kubeconfig, and keeps working
        when a server fails.
      </p>
      {!proxied && (
        <form
          onSubmit={(e) => {
            e.preventDefault();
            const pasted = String(new FormData(e.currentTarget).get("token"));
            signIn(pasted).then(onSignIn, (caught) => setRefusal(asError(caught)));
          }}
        >
          <label>
            Or paste a service account or OIDC token <input name="token" type="password" required autocomplete="off" />
          </label>
          <button type="submit" class="primary ok">
            Sign in
          </button>
        </form>
      )}
    </main>
  );
}
