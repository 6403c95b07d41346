// The page with scripted responses, for failures that a real cluster shows only for a moment.
import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { after, test } from "node:test";
import { act, close, go, open, see } from "./fixture.js";

const empty = { metadata: { resourceVersion: "1" }, items: [] };
/** @type {Record<string, object | number>} a body, or the status of an error */
const responses = {
  "GET /local/session": { namespace: "", cluster: "farm", user: "admin" },
  "GET /local/status": { leader: "s1", term: 1, members: [] },
  "GET /shepherd/v1/findings?namespace=": { time: "2026-01-01T00:00:00Z", findings: null },
  "POST /apis/authorization.k8s.io/v1/selfsubjectrulesreviews": {
    status: { resourceRules: [], nonResourceRules: [{ verbs: ["*"], nonResourceURLs: ["*"] }] },
  },
  "GET /local/drill": { faults: [], running: false },
  "POST /local/drill": 502,
  "GET /api/v1/namespaces/default": 403,
};
let upstream = "s1";
const server = createServer(({ method, url }, response) => {
  const body = responses[`${method} ${url}`] ?? empty;
  response.writeHead(typeof body === "number" ? body : 200, { "Shepherd-Server": upstream });
  response.end(url === "/ui/" ? readFileSync("../dist/index.html") : JSON.stringify(body));
});
await once(server.listen(0, "127.0.0.1"), "listening");
const { port } = /** @type {import("node:net").AddressInfo} */ (server.address());

const page = await open("about:blank", false);
await page.routeWebSocket(/stream/, (socket) =>
  socket.onMessage((request) => {
    socket.send(JSON.stringify({ code: 200 }));
    if (upstream === "s1" || !request.includes("/nodes?")) return;
    socket.send(Buffer.from(`${JSON.stringify({ type: "ADDED", object: { metadata: { name: "late-node" } } })}\n`));
  }),
);
await page.goto(`http://127.0.0.1:${port}/ui/`);

after(async () => {
  await close();
  server.close();
});

test("watches follow a failover for a user who may not read the default namespace", async () => {
  await see(page, /^Live$/);
  await see(page, "All checks passed");
  upstream = "s2";
  await see(page, "late-node");
});

test("the overview shows the report as text, and sites first", async () => {
  const markup = "<b>bold</b>";
  const symptom = { key: "b", check: "site", subject: "ingress/shop/web", status: "failed", message: `503 ${markup}` };
  const cause = { ...symptom, key: "a", subject: "node/w1", message: "is down", effect: markup, symptoms: [symptom] };
  responses["GET /shepherd/v1/findings?namespace="] = {
    time: "2026-01-01T00:00:00Z",
    findings: [cause],
    sites: [{ host: "shop.test", namespace: "shop", name: "web", status: "failed", summary: markup }],
    machines: [{ name: "w1", node: true, down: true, losses: [{ kind: "volume", subject: "db", message: markup }] }],
  };
  await see(page, "shop.test is failing", "h1");
  await see(page, markup, "main > section:first-of-type[aria-label=Sites]");
  await see(page, markup, ".losses");
  assert.equal(await page.locator(".finding").count(), 1);
  await page.getByText("1 symptom").click();
  await see(page, `503 ${markup}`);
  assert.equal(await page.locator("main b").count(), 0);
});

test("a check that cannot run is no pass", async () => {
  responses["GET /shepherd/v1/findings?namespace="] = 502;
  await see(page, "The checks could not run", "h1");
});

test("a change whose response was lost may have been made", async () => {
  await go(page, "page=drill");
  await act(page, "Start drill");
  await see(page, "may have been made", "dialog");
});
