// The page with scripted responses, for failures that a real cluster shows only for a moment, or after hours.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { after, test } from "node:test";
import { exampleBackups, exampleDay } from "./example.js";
import { act, close, follow, go, look, open, see } from "./fixture.js";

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
/** How far the servers' clock is ahead of the browser's, in milliseconds. */
let skew = 0;
/** While this is set, requests for the findings get no response. @type {import("node:http").ServerResponse[] | undefined} */
let held;
const server = createServer(({ method, url }, response) => {
  if (held && url?.includes("/findings")) return held.push(response);
  response.setHeader("Date", new Date(Date.now() + skew).toUTCString());
  const body = responses[`${method} ${url}`] ?? responses[`${method} ${url?.split("?")[0]}`] ?? empty;
  response.writeHead(typeof body === "number" ? body : 200, { "Shepherd-Server": upstream });
  return response.end(url === "/ui/" ? readFileSync("../dist/index.html") : JSON.stringify(body));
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

test("a check that cannot run is no pass, and the page says once that it is stale", async () => {
  responses["GET /shepherd/v1/findings?namespace="] = responses["GET /local/status"] = 502;
  await see(page, "The checks could not run", "h1");
  await see(page, /^Stale$/, ".brand");
  assert.equal((await page.innerText("main")).match(/Stale/g)?.length, 1);
  assert.doesNotMatch(await page.innerText("body"), /Live/);
});

const findingsPath = "GET /shepherd/v1/findings?namespace=";
const passing = { time: "2026-01-01T00:00:00Z", findings: [] };
/** @param {string} leader @param {string} dead */
function setServers(leader, dead = "") {
  const members = ["s1", "s2", "s3"].map((name) => ({ id: name, name, role: "voter", healthy: name !== dead }));
  responses["GET /local/status"] = { leader, term: 1, members };
}

test("an overdue report is neither live nor green, and a failover asks again without waiting for it", async () => {
  setServers("s1");
  responses[findingsPath] = passing;
  await see(page, "All checks passed", "h1");
  await see(page, "3 of 3 servers healthy");
  held = [];
  await see(page, "Waiting for the checks", "h1");
  await see(page, /^Late$/, ".brand");

  setServers("s2", "s1");
  await see(page, "1 server is unhealthy", "h1.failed");
  await look(page, "late");

  // The next request gets no response and has no timeout, so only a further one can bring a report.
  await page.evaluate(() => Object.assign(AbortSignal, { timeout: () => new AbortController().signal }));
  held = [];
  setServers("s3", "s2");
  while (held.length === 0) await page.waitForTimeout(50);
  held = undefined;
  const sites = [{ host: "shop.test", namespace: "shop", name: "web", status: "failed", summary: "503" }];
  responses[findingsPath] = { ...passing, sites };
  setServers("s3", "s1");
  await see(page, "shop.test is failing", "h1.failed");
  await see(page, /^Live$/, ".brand");
  setServers("s3");
});

test("checks that have not run, and losses that are not known, are shown as unknown", async () => {
  const unknown = { key: "checks:cluster", subject: "cluster", status: "unknown", message: "9 checks have not run" };
  const machines = [{ name: "s3", server: true, unknown: true, losses: [] }];
  responses[findingsPath] = { ...passing, findings: [unknown], machines };
  await see(page, /^Some checks have not run$/, "h1");
  await see(page, /^Unknown$/, ".losses");
  assert.doesNotMatch(await page.innerText("main"), /No effect|carry on|Nothing needs|All checks/);

  const unchecked = ["a", "b"].map((host) => ({ host, namespace: "shop", name: host, status: "unknown", summary: "" }));
  responses[findingsPath] = { ...passing, findings: [unknown], sites: unchecked };
  await see(page, /^2 not checked · All sites$/, "[aria-label=Sites]");

  const open = { key: "site:a", subject: "host/a", status: "failed", message: "503", inherited: true };
  responses[findingsPath] = { ...passing, findings: [open, unknown], machines };
  await see(page, "1 problem to fix", "h1.failed");
  await see(page, "The previous leader has found this");
  await look(page, "unknown");
});

test("changes count from the server's start, and ages from the cluster's clock", async () => {
  skew = 5 * 3_600_000;
  const began = Date.now() + skew - 600_000;
  const at = (/** @type {number} */ seconds) => new Date(began + 1000 * seconds).toISOString();
  const edit = { subject: "configmap/shop/a", action: "edited", fields: ["data.a", "data.b", "data.c"] };
  const leads = {
    began: at(0),
    changes: [{ ...edit, time: at(-1), moreFields: true }],
    laterChanges: [{ ...edit, time: at(20) }],
    periodic: [{ subject: "endpoints/shop/db" }],
  };
  const finding = {
    key: "a",
    subject: "host/a",
    status: "failed",
    message: "503",
    effect: "down",
    since: at(0),
    leads,
  };
  responses[findingsPath] = { ...passing, findings: [finding] };
  const expected = [
    "1s before configmap/shop/a was edited: data.a, data.b, data.c and more",
    "20s after configmap/shop/a was edited: data.a, data.b, data.c",
  ];
  const listed = async () => (await page.locator(".changes > div").allInnerTexts()).map((t) => t.replace(/\s+/g, " "));
  await see(page, /\(1\dm ago\)/, ".finding");
  assert.deepEqual(await listed(), expected);
  await see(page, "periodic edits of endpoints/shop/db", ".leads dd:last-child");
  await look(page, "leads");

  const cause = { ...finding, id: "a", kind: "finding", start: at(32) }; // when it was noticed
  const incidents = [{ start: cause.start, status: "failed", cause }];
  responses["GET /shepherd/v1/history?since=7d&namespace=&search="] = { ...exampleDay, incidents };
  await go(page, "page=history&since=7d");
  await see(page, "host/a", ".incident");
  assert.deepEqual(await listed(), expected);
  skew = 0;
});

test("a failing site opens whichever namespace is chosen, with its start", async () => {
  const [past] = exampleDay.sites;
  const finding = { key: "a", subject: "host/a", status: "failed", message: "503", since: "2026-01-01T12:00:00Z" };
  const { host, resource, namespace, name } = past ?? {};
  const site = {
    host,
    resource,
    namespace,
    name,
    kind: "Ingress",
    status: "failed",
    summary: "503",
    findings: [finding],
  };
  responses[findingsPath] = responses[`${findingsPath}${namespace}`] = { ...passing, sites: [site] };
  responses[`GET /shepherd/v1/history?since=30d&namespace=${namespace}&search=host%2F`] = {
    ...exampleDay,
    sites: [{ ...past, availability: 100, downSeconds: 0 }],
  };
  await page.evaluate(() => sessionStorage.setItem("namespace", "other"));
  await go(page, "");
  await page.reload();
  await page.locator(".site.failed").click();
  await see(page, /^Since \w+ \d+, [\d:]+$/, "article.failed");
  await see(page, "this problem is not counted yet", "article.failed");
  assert.doesNotMatch(await page.innerText("main"), /No site is published|100%/);
  assert.equal(await page.getByLabel("Namespace").inputValue(), namespace);
  await look(page, "site");

  await follow(page, "Overview");
  await see(page, "Findings", "h2");
  assert.equal(await page.getByLabel("Namespace").inputValue(), "other");
  await page.getByLabel("Namespace").selectOption("");
});

test("a change whose response was lost may have been made", async () => {
  await go(page, "page=drill");
  await act(page, "Start drill");
  await see(page, "may have been made", "dialog");
});

test("the history has one timeline, and draws no line through unknown time", async () => {
  responses["GET /shepherd/v1/history?since=24h&namespace=&search="] = exampleDay;
  await go(page, "page=history&since=24h");
  await see(page, "97.16%", ".lanes");
  await page.getByRole("button", { name: "2 details" }).click();
  await see(page, "Nobody observed this time", ".details");
  const bars = page.locator(".bars").first();
  assert.deepEqual([await bars.locator(".failed").count(), await bars.locator(".unobserved:empty").count()], [3, 2]);
  const requests = page.getByRole("figure", { name: "Requests" }).first();
  assert.equal((await requests.locator(".curve").getAttribute("d"))?.match(/M/g)?.length, 2);
  await look(page, "history-example");

  await requests.locator(".unobserved").hover({ force: true });
  await see(page, /· unknown$/, "[aria-label=Latency]");
  await page.getByTitle("Container crashes").click();
  await see(page, "Whole range");
  assert.equal(await page.locator(".incident").count(), 2);
  await see(page, "Affected shop.example.com", ".incident");
  await page.getByRole("button", { name: "1 detail" }).click();
  await see(page, "caused by statefulset/shop/db", ".past");
  await look(page, "history-chosen");
});

test("a node's page has the largest workloads of each peak, and of the point under the pointer", async () => {
  const largest = exampleDay.nodes[0]?.cpu.map((_, step) => ({
    cpu: [
      { subject: step === 250 ? "cronjob/shop/report" : "deployment/shop/web", amount: 1500 },
      { subject: "", amount: 20 },
    ],
    memory: [{ subject: "statefulset/shop/db", amount: 2048 }],
  }));
  const cpu = exampleDay.nodes[0]?.cpu.map((value, step) => (step === 250 ? 99 : value));
  const history = { ...exampleDay, nodes: [{ ...exampleDay.nodes[0], cpu, largest }] };
  responses["GET /shepherd/v1/history?since=24h&namespace=&search=node%2Fs1"] = history;
  const resources = [{ resource: "nodes", responseKind: { kind: "Node" }, scope: "Cluster", verbs: ["list"] }];
  responses["GET /api"] = { items: [{ metadata: {}, versions: [{ version: "v1", resources }] }] };
  const rows = [{ cells: [], object: { metadata: { name: "s1" }, spec: {}, status: {} } }];
  responses["GET /api/v1/nodes"] = { ...empty, columnDefinitions: [], rows };
  await go(page, "kind=nodes&name=s1");
  await see(page, "cronjob/shop/report 1.5 cores", "[aria-label='Largest by CPU']");
  await see(page, "(unnamed) 20m", "[aria-label='Largest by CPU']");
  await see(page, "statefulset/shop/db 2.0 GiB", "[aria-label='Largest by Memory']");
  await look(page, "node-largest");
  await page.locator("[aria-label=Memory] svg").hover({ force: true, position: { x: 5, y: 5 } });
  await see(page, "deployment/shop/web 1.5 cores", "[aria-label='Largest by CPU']");
  delete responses["GET /api"];
  delete responses["GET /api/v1/nodes"];
});

test("a bar is red in proportion to the downtime, and five seconds show", async () => {
  const [shop] = exampleDay.sites;
  const down = [5, 450, 900];
  const site = { ...shop, down, up: shop?.up.map((seconds, i) => seconds - (down[i] ?? 0)) };
  responses["GET /shepherd/v1/history?since=1h&namespace=&search="] = { ...exampleDay, sites: [site] };
  await go(page, "page=history&since=1h");
  await page.getByTitle("14m 55s up · 5s down").waitFor();
  const heights = await page.locator(".bars .failed").evaluateAll((all) => all.map((e) => e.clientHeight));
  assert.deepEqual(heights, [3, 16, 29]);
  await look(page, "history-bars");
});

test("a history with nothing, and one with much", async () => {
  const path = "GET /shepherd/v1/history?since=30d&namespace=&search=";
  const unknown = [{ start: exampleDay.from, end: exampleDay.time }];
  responses[path] = { ...exampleDay, unknown, events: [], incidents: [], sites: [], nodes: [] };
  await go(page, "page=history&since=30d");
  await see(page, "No events found");
  await look(page, "history-empty");

  const affected = Array.from({ length: 300 }, (_, i) => `host/${"long-".repeat(12)}${i}.example.com`);
  const details = affected.map((subject) => ({ ...exampleDay.events[8], id: subject, subject }));
  const incidents = Array.from({ length: 3000 }, (_, i) => {
    const incident = exampleDay.incidents[i % exampleDay.incidents.length];
    return { ...incident, cause: { ...incident?.cause, id: `many-${i}` }, ...(i === 2998 && { affected, details }) };
  });
  responses[`${path}many`] = { ...exampleDay, incidents };
  await go(page, "page=history&since=30d&search=many");
  await see(page, "and 297 more");
  assert.equal(await page.locator(".incident").count(), 10);
  await look(page, "history-many");
  await go(page, "page=history&since=24h");
});

test("the history is searched, and stays text", async () => {
  const events = [{ ...exampleDay.events[0], message: "<b>bold</b>", end: undefined }];
  responses["GET /shepherd/v1/history?since=24h&namespace=&search=bold"] = {
    ...exampleDay,
    events,
    incidents: events.map((cause) => ({ start: cause.start, status: cause.status, cause })),
  };
  await page.getByLabel("Search").fill("bold");
  await see(page, "<b>bold</b>", ".past");
  await see(page, "ongoing", ".past");
});

test("every claim is listed, and a node under pressure is not green", async () => {
  const size = 10 * 2 ** 30;
  const claim = { namespace: "shop", class: "local", node: "b", size, status: "ok" };
  const db = { ...claim, name: "db", status: "warning" };
  responses["GET /shepherd/v1/findings?namespace="] = {
    time: "2026-01-01T00:00:00Z",
    findings: [
      { ...db, key: "a", subject: "pvc/shop/db", resource: "persistentvolumeclaims", message: "it is 93% full" },
    ],
    claims: [
      { ...db, bytes: { used: 0.93 * size, capacity: size }, lastBackup: new Date(Date.now() - 3 * 3_600_000) },
      { ...claim, name: "uploads", bytes: { used: 0.2 * size, capacity: size } },
      { ...claim, name: "unmounted", node: undefined },
      { ...claim, name: "cache", leftOut: true },
    ],
    nodes: [{ name: "b", status: "failed", usage: { disks: [{ bytes: { used: 0.97 * size, capacity: size } }] } }],
  };
  await go(page, "page=volumes");
  await see(page, "Backed up 3h ago", ".claim.warning");
  await see(page, /^93%$/, ".claim.warning");
  await see(page, "Usage unknown", ".claim:has-text('unmounted')");
  await see(page, "No backup", ".claim:has-text('unmounted')");
  await see(page, "Left out of backups on purpose", ".claim:has-text('cache')");
  await look(page, "volumes");

  responses["GET /api/v1/nodes"] = {
    metadata: { resourceVersion: "1" },
    columnDefinitions: [{ name: "Status", priority: 0 }],
    rows: Object.entries({ a: "MemoryPressure", b: "Ready", c: "Ready" }).map(([name, type]) => ({
      cells: ["Ready"],
      object: { metadata: { name }, status: { conditions: [{ type, status: "True" }] } },
    })),
  };
  await go(page, "");
  await see(page, "Ready, MemoryPressure", ".badge.warning");
  await see(page, "Ready, needs attention", ".badge.failed");
  await see(page, /^Ready$/, ".badge.ok");
  await see(page, "9.7 GiB", ".meters");
  await look(page, "pressure");
});

test("replicated volumes show the state of each copy", async () => {
  const volume = { namespace: "shop", bytes: 2 ** 32 };
  const primary = { node: "a", primary: true, state: "Current" };
  const lost = { key: "a", subject: "pvc/shop/lost", status: "warning", message: "it has one usable copy" };
  responses[findingsPath] = {
    ...passing,
    volumes: [
      {
        ...volume,
        claim: "lost",
        status: "warning",
        copies: [primary, { node: "b", state: "Current", down: true }],
        findings: [lost],
      },
      { ...volume, claim: "new", status: "warning", copies: [primary, { node: "c", state: "Syncing", percent: 40 }] },
      { ...volume, claim: "good", status: "ok", copies: [primary, { node: "c", state: "Current" }] },
    ],
  };
  await go(page, "page=volumes");
  for (const [claim, texts] of Object.entries({
    lost: ["At risk", "Node is down", "it has one usable copy"],
    new: ["At risk", "Syncing, 40%"],
    good: ["Redundant", "Up to date"],
  })) {
    for (const text of texts) await see(page, text, `article:has(h2:has-text("shop/${claim}"))`);
  }
  await look(page, "replicated");
});

const catalogPath = "GET /shepherd/v1/volume-backups/catalog";

/** Loads the Backups page anew, and opens a point in time. @param {number} index */
async function openPoint(index) {
  await go(page, "page=backups");
  await page.reload();
  await see(page, "In your time zone");
  await page.getByRole("button", { name: "Restore…" }).nth(index).click();
}

test("each round of backups is one point in time, with its claims, copies and commands", async () => {
  const { report, catalog, volume, old } = exampleBackups();
  responses["GET /local/backups"] = report;
  responses[catalogPath] = [...catalog, volume("gone", "data", old)];
  await openPoint(0);
  await see(page, /^All objects at \d\d:00:00–\d\d:00:03$/, ".point");
  await see(page, /^1 claim: shop\/db at \d\d:00:20$/, ".point");
  await see(page, "A restore takes earlier data, up to 2h older, for blog/posts", ".point");
  await see(page, "4 copies: s1, s2, s3, the bucket", ".point");
  assert.deepEqual(await page.locator(".command").allInnerTexts(), [
    "sheepctl backup restore-namespace blog",
    "sheepctl backup restore-namespace shop",
    "sheepctl backup restore-namespace NAMESPACE",
    "sheepctl backup restore-namespace blog --at 2026-03-10T09:00:21Z",
    "sheepctl backup restore-namespace shop --at 2026-03-10T09:00:21Z",
    "sheepctl backup restore-namespace NAMESPACE --at 2026-03-10T09:00:21Z",
    "sheepctl backup restore-volume blog/posts --at 69afc170 --into posts-69afc170",
    "sheepctl backup restore-volume shop/db --at 69afdda4 --into db-69afdda4",
    "sheepctl cluster restore s3://backups/prod/round-0.backup MACHINES --s3-endpoint https://s3.example.com",
  ]);
  await look(page, "backups-many");

  await page.getByRole("button", { name: "Close" }).click();
  await page.getByRole("button", { name: "Show all 11" }).click();
  assert.match(await page.locator(".point").last().innerText(), /Only volumes\s+1 claim: gone\/data/);
  await page.getByRole("button", { name: "Restore…" }).last().click();
  assert.match((await page.locator(".command").allInnerTexts()).join("\n"), /^sheepctl backup restore-volume gone.*$/);
});

test("the first command for a deleted namespace has no time, and an earlier point has its own", async () => {
  await go(page, "page=backups&namespace=deleted");
  await page.reload();
  await see(page, "undoes a deletion of the last 7 days");
  await page.getByRole("button", { name: "Restore…" }).first().click();
  const commands = () => page.locator(".command", { hasText: "restore-namespace" }).allInnerTexts();
  assert.equal((await commands())[0], "sheepctl backup restore-namespace deleted");
  await page.getByRole("button", { name: "Close" }).click();
  await page.getByRole("button", { name: "Restore…" }).nth(1).click();
  assert.match((await commands()).join("\n"), /^sheepctl backup restore-namespace deleted --at \S+$/);
  await go(page, "namespace=");
});

test("a backup without volumes claims none", async () => {
  const { report, catalog } = exampleBackups();
  const stopped = Date.parse(report.backups[0]?.created ?? "") - 3 * 3_600_000;
  responses[catalogPath] = catalog.filter((b) => Date.parse(b.time) < stopped);
  await openPoint(0);
  assert.match(await page.locator(".point").first().innerText(), /All objects at \S+ · no volume was saved then/);
  assert.match(await page.locator(".point").nth(1).innerText(), /All objects at \S+\s+1 claim: shop\/db/);
});

test("objects and claims that were saved minutes apart have their own times", async () => {
  const { report, volume } = exampleBackups();
  responses[catalogPath] = [volume("shop", "db", Date.parse(report.backups[0]?.created ?? "") + 7 * 60_000)];
  await openPoint(0);
  const text = await page.locator(".point").first().innerText();
  assert.match(text, /\d\d:00–\d\d:07.*All objects at \d\d:00:00.*shop\/db at \d\d:07:00/s);
});

test("a name from the target stays text, in the page and in a shell", async () => {
  const { volume, old } = exampleBackups();
  const claim = "<b>it's</b> $(echo no) `echo no`; echo no";
  responses[catalogPath] = [volume("--server=x", claim, old + 365 * 24 * 3_600_000)];
  await openPoint(0);
  await see(page, claim, ".point");
  assert.equal(await page.locator("main b").count(), 0);
  const line = await page.locator("[aria-label='One claim'] .command").innerText();
  const words = execFileSync("sh", ["-c", `sheepctl() { printf '%s\\n' "$@"; }; ${line}`], { encoding: "utf8" });
  assert.match(words, /^backup\nrestore-volume\n--at\n\w{8}\n--into\n.*\n--\n/);
  assert.ok(words.endsWith(`\n--\n--server=x/${claim}\n`), words);
});

test("the page says why claims or backups are missing", async () => {
  responses[catalogPath] = 401;
  await openPoint(0);
  await see(page, "with an administrator’s kubeconfig");
  responses[catalogPath] = 500;
  await openPoint(0);
  await see(page, "The claims cannot be listed");

  const schedule = { intervalNanos: 0, keep: 0 };
  responses["GET /local/backups"] = { summary: "off", schedule, targets: [], backups: [], problems: [] };
  responses[catalogPath] = [];
  await page.reload();
  await see(page, "There is no backup yet");
  await look(page, "backups-empty");
});

test("the Sites page draws the first sites, and searches all", async () => {
  const site = { namespace: "shop", name: "web", status: "ok", summary: "works" };
  const sites = Array.from({ length: 100 }, (_, i) => ({ ...site, host: `site-${i}.test` }));
  responses["GET /shepherd/v1/findings?namespace="] = { time: "2026-01-01T00:00:00Z", findings: [], sites };
  responses["GET /shepherd/v1/history"] = 500;
  await go(page, "page=sites");
  await see(page, "100 hosts");
  const cards = page.locator("main article");
  assert.equal(await cards.count(), 20);
  await page.getByRole("button", { name: "Show 50 more" }).click();
  await see(page, "site-69.test");
  assert.equal(await cards.count(), 70);
  await page.getByLabel("Search").fill("site-99");
  await see(page, "site-99.test");
  assert.equal(await cards.count(), 1);
});
