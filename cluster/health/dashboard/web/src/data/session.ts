import { forgetAccess } from "./access";
import { codeOf, credential, json, proxied, signOutKey } from "./client";
import { drafts } from "./drafts";
import { usePoll } from "./poll";
import { currentRoute } from "./route";

export interface Session {
  /** The namespace to begin with; "" for all. */
  namespace: string;
  cluster: string;
  /** What the kubeconfig calls the user, or what a server last did. */
  user: string;
}

/** Drafts stay only if the user is the same as before. */
export async function openSession(): Promise<Session> {
  const session = await (proxied ? openAtProxy() : openAtServer());
  forgetAccess();
  const before = sessionStorage.getItem("user");
  if (drafts.size > 0 && (await confirmUser()) !== before) {
    drafts.clear();
    sessionStorage.removeItem("namespace");
  }
  return session;
}

async function openAtServer(): Promise<Session> {
  // The first request can meet the closing of the connection that brought the page.
  await json("/api").catch((error) => (codeOf(error) ? Promise.reject(error) : json("/api")));
  return { namespace: "", cluster: location.host, user: "" };
}

/** Trades the link's one-time token for the proxy's key, or checks the key that is stored. */
function openAtProxy(): Promise<Session> {
  const { token } = currentRoute();
  if (token) history.replaceState(null, "", location.pathname);
  const session = () => json<Session>("/local/session");
  return session().catch(async (error) => {
    if (!token) throw error;
    credential.set((await json<{ key: string }>("/local/login", { method: "POST", body: { token } })).key);
    return session();
  });
}

/** Returns the name by which the servers know the user. They can tell it only while there is a leader. */
async function confirmUser(signal?: AbortSignal) {
  const body = { apiVersion: "authentication.k8s.io/v1", kind: "SelfSubjectReview" };
  const options = { method: "POST", body, signal, timeout: 5000 };
  const review = await json<{ status: { userInfo: { username: string } } }>(
    `/apis/${body.apiVersion}/selfsubjectreviews`,
    options,
  );
  sessionStorage.setItem("user", review.status.userInfo.username);
  return review.status.userInfo.username;
}

export function useUser(session: Session) {
  const { value } = usePoll("user", 3_600_000, confirmUser);
  return value || session.user || sessionStorage.getItem("user") || "not confirmed yet";
}

/** Takes a token as people copy it: from a header or a kubeconfig, in quotes, or broken into lines. */
function tokenIn(pasted: string) {
  const token = pasted.replace(/^\s*((authorization:\s*)?bearer\s|token:)/i, "").replace(/[\s\u200b"'“”‘’]/g, "");
  if (!/^[\w.~+/=-]+$/.test(token)) {
    throw new Error(
      "That is not a token: it has other characters than letters, digits and . - _ ~ + / =. Copy it again.",
    );
  }
  return token;
}

/** Stores a token if the cluster accepts it. */
export async function signIn(pasted: string) {
  const token = tokenIn(pasted);
  await json("/api", { token }).catch((error) => {
    if (codeOf(error) !== 401) throw error;
    throw new Error(
      "The cluster does not accept this token. It may be incomplete, expired, revoked, or another cluster’s.",
    );
  });
  if (drafts.size === 0) sessionStorage.clear(); // the name and the namespace may be another user's
  credential.set(token);
}

function forgetSession() {
  drafts.clear();
  sessionStorage.clear();
  location.reload();
}

/** Ends the sessions of all tabs. */
export function signOut() {
  localStorage.setItem(signOutKey, crypto.randomUUID());
  forgetSession();
}

addEventListener("storage", ({ key }) => key === signOutKey && forgetSession());
// A page that the browser has kept for its Back button gets no storage event.
addEventListener("pageshow", ({ persisted }) => persisted && !proxied && !credential.get() && forgetSession());
