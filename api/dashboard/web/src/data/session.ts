import { codeOf, credential, json, proxied } from "./client";
import { currentRoute } from "./route";

export interface Session {
  /** The namespace to begin with; "" for all. */ namespace: string;
}

/** Trades the link's one-time token for the proxy's key, or checks the credential that is stored. */
export async function openSession(): Promise<Session> {
  const { token } = currentRoute();
  if (token) history.replaceState(null, "", location.pathname);
  if (!proxied) {
    // The first request can meet the closing of the connection that brought the page.
    await json("/api").catch((error) => (codeOf(error) ? Promise.reject(error) : json("/api")));
    return { namespace: "" };
  }
  const session = () => json<Session>("/local/session");
  return session().catch(async (error) => {
    if (!token) throw error;
    credential.set((await json<{ key: string }>("/local/login", { method: "POST", body: { token } })).key);
    return session();
  });
}

export function signIn(token: string) {
  credential.set(token);
  location.reload();
}
