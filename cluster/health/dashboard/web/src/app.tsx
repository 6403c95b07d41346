import { render } from "preact";
import { asError } from "./data/client";
import { currentRoute } from "./data/route";
import { openSession } from "./data/session";
import { SignIn } from "./pages/signin";
import { Shell } from "./shell";

let sessions = 0;

/** A new session begins without a reload, which would lose the drafts. */
function start() {
  openSession().then((session) => render(<Shell key={++sessions} session={session} onEnd={end} />, document.body), end);
}

/** Nothing of a session stays mounted, so the next user sees none of it. */
function end(error: unknown) {
  render(<SignIn key={++sessions} error={asError(error)} onSignIn={start} />, document.body);
}

// Pasting a new link into an open tab changes only the fragment.
addEventListener("hashchange", () => currentRoute().token && start());
start();
