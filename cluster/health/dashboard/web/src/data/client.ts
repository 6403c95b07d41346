// Requests to the page's own origin. The credential is a header, never a cookie: browsers
// send cookies to every port of a host, and with requests that other sites start.
import { parseDocument } from "yaml";

/** Servers speak only HTTPS, so plain HTTP means `sheepctl ui`. */
export const proxied = location.protocol === "http:";

// A proxy's key ends with its process, so tabs can share it. A cluster token stays in its tab.
const storage = proxied ? localStorage : sessionStorage;
/** The key in localStorage of a value that each sign-out changes. That ends the tokens of all tabs, also of closed ones. */
export const signOutKey = "signedOut";
const lastSignOut = () => localStorage.getItem(signOutKey) ?? "";
export const credential = {
  get() {
    if ((storage.getItem("since") ?? "") !== lastSignOut()) storage.removeItem("credential");
    return storage.getItem("credential") ?? "";
  },
  set(value: string) {
    storage.setItem("credential", value);
    storage.setItem("since", lastSignOut());
  },
};

export class APIError extends Error {
  constructor(
    readonly code: number,
    body: string,
    readonly response?: Response,
  ) {
    super(messageOf(body) || `HTTP status ${code}`);
  }
}

/** A Status comes as JSON or as YAML, whichever the request accepts. Any other body is the message itself. */
function messageOf(body: string): string {
  const document = parseDocument(body, { schema: "failsafe" });
  const isStatus = document.errors.length === 0 && (document.get("kind") === "Status" || body.startsWith("{"));
  return String((isStatus && document.get("message")) || body.trim());
}

/** The server that `sheepctl ui` has asked. */
export const serverOf = (response: Response) => response.headers.get("Shepherd-Server");
export const codeOf = (error: unknown) => (error instanceof APIError ? error.code : 0);
export const denied = (error: unknown) => [401, 403].includes(codeOf(error));
export const asError = (error: unknown) => (error instanceof Error ? error : new Error(String(error)));

class NoResponse extends Error {}
const unreachable = () => new NoResponse(proxied ? "No response through sheepctl ui" : "No response from this server");

/** Whether a request that has failed in this way may have taken effect. A body that breaks off is a TypeError or a DOMException. */
export const isInDoubt = (error: unknown) =>
  codeOf(error) >= 500 || [NoResponse, TypeError, DOMException].some((type) => error instanceof type);

interface Options {
  method?: string;
  accept?: string;
  body?: unknown;
  /** A body that is sent as it is. */
  yaml?: string;
  /** Replaces the stored credential. */
  token?: string;
  signal?: AbortSignal;
  /** In milliseconds; 0 for none. */
  timeout?: number;
}

export async function request(path: string, options: Options = {}) {
  const { method, accept, body, yaml, token = credential.get(), signal, timeout = 30_000 } = options;
  const headers = new Headers({ Accept: accept ?? "application/json" });
  if (token) headers.set("Authorization", `Bearer ${token}`);
  const patch = Array.isArray(body) ? "application/json-patch+json" : "application/merge-patch+json";
  if (body) headers.set("Content-Type", method === "PATCH" ? patch : "application/json");
  if (yaml) headers.set("Content-Type", "application/yaml");
  const signals = signal ? [signal] : [];
  if (timeout) signals.push(AbortSignal.timeout(timeout));
  const response = await fetch(path, {
    method,
    headers,
    body: yaml ?? JSON.stringify(body),
    cache: "no-store",
    redirect: "error",
    signal: AbortSignal.any(signals),
  }).catch(() => {
    throw unreachable();
  });
  if (!response.ok) throw new APIError(response.status, await response.text(), response);
  return response;
}

export const json = async <T>(path: string, options?: Options): Promise<T> => (await request(path, options)).json();

type Sink = (text: string) => void;

/** Reads a long response. The sink gets "" when it begins, then each chunk. */
export async function stream(path: string, accept: string, signal: AbortSignal, sink: Sink) {
  signal.throwIfAborted();
  if (proxied) return socketStream(path, accept, signal, sink);
  // Servers allow a token's connection eight requests at once, for all tabs together. Hidden tabs give theirs up.
  while (document.hidden) await sleep(200);
  const stop = new AbortController();
  document.addEventListener("visibilitychange", () => stop.abort(), { signal: stop.signal });
  try {
    const { body } = await request(path, { accept, signal: AbortSignal.any([signal, stop.signal]), timeout: 0 });
    const reader = body?.pipeThrough(new TextDecoderStream()).getReader();
    for (let text: string | undefined = ""; text !== undefined; text = (await reader?.read())?.value) sink(text);
  } catch (error) {
    if (!stop.signal.aborted) throw error;
  } finally {
    stop.abort();
  }
}

// Browsers open six HTTP/1.1 connections to a host for all tabs together; watches would take them all.
function socketStream(path: string, accept: string, signal: AbortSignal, sink: Sink) {
  const socket = new WebSocket(`ws://${location.host}/local/stream`);
  const decoder = new TextDecoder();
  const finished = new AbortController();
  socket.binaryType = "arraybuffer";
  return new Promise<void>((resolve, reject) => {
    signal.addEventListener("abort", () => reject(unreachable()), { signal: finished.signal });
    socket.onopen = () => socket.send(JSON.stringify({ key: credential.get(), path, accept }));
    socket.onclose = ({ code }) => (code === 1000 ? resolve() : reject(unreachable()));
    socket.onmessage = ({ data }) => {
      try {
        if (typeof data !== "string") return sink(decoder.decode(data, { stream: true }));
        const { code, body } = JSON.parse(data);
        if (code !== 200) throw new APIError(code, body);
        sink("");
      } catch (error) {
        reject(error);
      }
    };
  }).finally(() => {
    finished.abort();
    socket.close();
  });
}

export const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms));
