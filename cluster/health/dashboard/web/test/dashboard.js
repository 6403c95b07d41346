// One visit to a real cluster. The tests run in order and build on each other.
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { after, afterEach, test } from "node:test";
import {
  act,
  apply,
  close,
  control,
  createUser,
  follow,
  go,
  incidents,
  look,
  open,
  see,
  sheepctl,
  startProxy,
} from "./fixture.js";

const markup = "<img/src=x/onerror=alert(1)><b>bold</b>";
const web = "kind=deployments.apps&namespace=default&name=web";
const link = await startProxy();
const page = await open(link);
const replicas = () => sheepctl("get deployment web -o jsonpath={.spec.replicas}");
const noMarkup = async () => assert.equal(await page.locator("main img, main b").count(), 0);

/** @param {RegExp} line */
async function inHistory(line) {
  const end = Date.now() + 120_000;
  while (!line.test(sheepctl("history")) && Date.now() < end) await page.waitForTimeout(1000);
  assert.match(sheepctl("history"), line);
}

after(close);
afterEach(() => assert.deepEqual(incidents.splice(0), []));

test("the overview is live, with the cluster's findings", async () => {
  await see(page, "3 of 3 servers healthy · 3 of 3 workers ready");
  assert.doesNotMatch(page.url(), /token/);
  assert.deepEqual(await page.context().cookies(), []);
  sheepctl("create deployment web --image e2e/web:1 --replicas 12");
  await see(page, "12 of 12 pods ready");
  assert.equal(await page.locator(".squares .ok").count(), 12);
  await see(page, "s2 works");
  await see(page, /\d+ checks passed/);
  await see(page, "1 of 1 healthy");
  await see(page, /^[\d.]+ [MG]iB \//, ".meters");
  await look(page, "overview");
});

test("a used link and another site are refused", async () => {
  const file = `${process.env.HOME}/redirect.html`; // as sheepctl ui opens a link
  writeFileSync(file, `<meta http-equiv="refresh" content="0;url=${link}">`);
  const other = await open(`file://${file}`, false);
  await see(other, "already used");
  await other.goto(`${process.env.CONTROL}/`);
  const url = new URL("/local/drill", link).href;
  const [response] = await Promise.all([
    other.waitForResponse(url),
    other.evaluate(
      (action) =>
        document.body.appendChild(Object.assign(document.createElement("form"), { action, method: "post" })).submit(),
      url,
    ),
  ]);
  assert.equal(response.status(), 403);
  await other.close();
});

test("search, cancel and scale by keyboard", async () => {
  await go(page, "kind=deployments.apps");
  await see(page, "1 object");
  await page.keyboard.type("/app=webx");
  await see(page, "No deployments found");
  await page.keyboard.press("Backspace");
  await page.getByRole("link", { name: "web" }).press("Enter");
  await page.getByRole("button", { name: "Delete" }).press("Enter");
  await see(page, "Delete Deployment default/web?");
  await page.keyboard.press("Enter"); // the focus is on Cancel
  await page.locator("dialog").waitFor({ state: "detached" });
  for (const key of ["Shift+Tab", "Shift+Tab", "Enter"]) await page.keyboard.press(key);
  await page.getByLabel("Replicas").fill("-1");
  await page.keyboard.press("Enter");
  assert.equal(replicas(), "12");
  await page.getByLabel("Replicas").fill("2");
  await page.keyboard.press("Enter");
  await see(page, "2/2");
  assert.equal(replicas(), "2");
  await look(page, "detail");
});

test("owners, children, YAML, restart and cordon", async () => {
  await go(page, `${web}&tab=Related`);
  await follow(page, /^web-/);
  await see(page, "ReplicaSets / default");
  await follow(page, "Related");
  await follow(page, "web");
  await see(page, "No owner");
  await follow(page, "YAML");
  await act(page, "Restart");
  await see(page, "kubectl.kubernetes.io/restartedAt: ");
  await go(page, "kind=nodes&name=w1");
  await act(page, "Cordon");
  await see(page, "SchedulingDisabled");
  await act(page, "Uncordon");
  await see(page, /^Ready$/, ".facts");
});

test("markup in logs, events and metadata stays text", async () => {
  const metadata = { name: "echo", annotations: { note: markup } };
  apply({
    apiVersion: "v1",
    kind: "Pod",
    metadata,
    spec: {
      terminationGracePeriodSeconds: 1,
      containers: [{ name: "cat", image: "e2e/tools:1", args: ["cat"], stdin: true, stdinOnce: true }],
      restartPolicy: "Never",
    },
  });
  const uid = sheepctl("get pod echo -o jsonpath={.metadata.uid}");
  apply({
    apiVersion: "v1",
    kind: "Event",
    metadata,
    type: "Warning",
    reason: markup,
    message: markup,
    involvedObject: { kind: "Pod", namespace: "default", name: "echo", uid },
  });
  const pod = "kind=pods&namespace=default&name=echo";
  await go(page, pod);
  await see(page, "Running", ".facts");
  await see(page, /^\d+ MiB/, ".meters");
  await follow(page, "Logs");
  await see(page, "No lines");
  sheepctl("attach -iq echo", `${markup}\n`);
  await see(page, markup, "[role=log]");
  await noMarkup();
  for (const [route, within] of Object.entries({
    [pod]: ".rows",
    [`${pod}&tab=YAML`]: "pre",
    "kind=events&search=bold": ".rows",
    [`kind=${markup}`]: ".empty",
  })) {
    await go(page, route);
    await see(page, markup, within);
    await noMarkup();
  }
  await go(page, "kind=pods");
  await see(page, "Memory", "table");
  await look(page, "list");
  await follow(page, "echo");
  await act(page, "Delete");
  await see(page, "was deleted");
  await see(page, markup, ".excerpt");
  await noMarkup();
});

test("a failing pod is a finding until it is gone", async () => {
  await go(page, "");
  sheepctl("run broken --image missing:1 --image-pull-policy Never");
  await see(page, /Remedy: check the image name/);
  await inHistory(/ongoing .* pod\/default\/broken/);
  sheepctl("delete pod broken --wait=false");
  await page.getByText("check the image name").waitFor({ state: "detached" });
});

test("a Secret is hidden until asked for", async () => {
  apply({ apiVersion: "v1", kind: "Secret", metadata: { name: "password" }, data: { password: "c2hlZXAh" } });
  await go(page, "kind=secrets&namespace=default&name=password&tab=YAML");
  await see(page, "Show the Secret");
  assert.doesNotMatch(await page.content(), /c2hlZXAh|sheep!/);
  await page.getByText("Show the Secret").click();
  await see(page, "password: 'sheep!'");
});

test("a custom kind, with markup in its labels", async () => {
  const version = {
    name: "v1",
    served: true,
    storage: true,
    schema: { openAPIV3Schema: { type: "object", "x-kubernetes-preserve-unknown-fields": true } },
    additionalPrinterColumns: [{ name: "<b>Label</b>", type: "string", jsonPath: ".spec.label" }],
    subresources: { scale: { specReplicasPath: ".spec.size", statusReplicasPath: ".status.size" } },
  };
  apply({
    apiVersion: "apiextensions.k8s.io/v1",
    kind: "CustomResourceDefinition",
    metadata: { name: "flocks.farm.test" },
    spec: { group: "farm.test", scope: "Namespaced", names: { kind: "Flock", plural: "flocks" }, versions: [version] },
  });
  sheepctl("wait --for condition=Established crd/flocks.farm.test");
  await follow(page, "All kinds");
  await follow(page, "Flocks");
  await see(page, "No flocks found");
  apply({
    apiVersion: "farm.test/v1",
    kind: "Flock",
    metadata: { name: "north" },
    spec: { label: markup, size: 1, selector: 7 },
    status: { conditions: "none" },
  });
  await follow(page, "north");
  await see(page, markup, ".facts");
  await noMarkup();
  await follow(page, "YAML");
  await page.getByRole("button", { name: "Scale" }).click();
  await page.getByLabel("Replicas").fill("5");
  await page.keyboard.press("Enter");
  await see(page, "size: 5");
});

test("a viewer can neither change anything nor cause a fault", async () => {
  const { file, token } = createUser("viewer", "view");
  const proxy = await startProxy("--kubeconfig", file);
  const viewer = await open(proxy);
  await see(viewer, "pods ready");
  await see(viewer, "Your role shows only a part of the cluster");
  // The page offers no change, and the servers refuse one that is sent all the same.
  const key = { Authorization: `Bearer ${await viewer.evaluate(() => localStorage.getItem("credential"))}` };
  const deployment = new URL("/apis/apps/v1/namespaces/default/deployments/web", proxy).href;
  assert.equal((await viewer.request.delete(deployment, { headers: key })).status(), 403);
  assert.equal(replicas(), "2");

  sheepctl("create clusterrole status --verb get --non-resource-url /shepherd/v1/status,/shepherd/v1/diagnosis");
  sheepctl("create clusterrolebinding status --clusterrole status --serviceaccount default:viewer");
  await viewer.reload();
  await see(viewer, "3 of 3 servers healthy");
  assert.doesNotMatch(await viewer.innerText("body"), /forbidden/i);
  await go(viewer, "page=drill");
  await see(viewer, "Your role does not let you cause this fault");
  await viewer.request.post(new URL("/local/drill", proxy).href, { headers: key, data: { fault: "hang", rounds: 1 } });
  await see(viewer, "Not completed");
  await see(viewer, "Your role does not let you post /shepherd/v1/faults/hang");
  const headers = { Authorization: `Bearer ${token}` };
  assert.equal((await viewer.request.post(`${process.env.SERVER}/shepherd/v1/faults/hang`, { headers })).status(), 403);
  await viewer.close();
});

test("a drill draws its timeline, survives a reload and leaves a report", async () => {
  sheepctl("rollout status deployment/web");
  await go(page, "page=drill");
  await page.getByRole("button", { name: "Start drill" }).click();
  await page.getByLabel("URL").fill(`${process.env.CONTROL}/&lt;b&gt;`);
  await page.getByLabel("Image").fill("e2e/web:1");
  await page.keyboard.press("Enter");
  await see(page, "Round 1 of 1");
  await page.reload();
  await see(page, /^Passed$/);
  await page.getByAltText("Timeline").evaluate((/** @type {HTMLImageElement} */ image) => image.decode());
  await look(page, "drill");
  const [download] = await Promise.all([page.waitForEvent("download"), page.getByText("Download report").click()]);
  await download.saveAs(`${process.env.HOME}/drill.html`);
  const report = await open(`file://${process.env.HOME}/drill.html`);
  await see(report, "/&lt;b&gt;"); // as markup it would read <b>
  await report.close();

  await act(page, "Start drill");
  await page.getByRole("button", { name: "Stop" }).click();
  await page.getByRole("button", { name: "Stop" }).waitFor({ state: "detached" });
  // A write that arrives after the cleanup is left to the garbage collector.
  const written = () => sheepctl("get configmaps -o name");
  for (const end = Date.now() + 120_000; /drill/.test(written()) && Date.now() < end;) await page.waitForTimeout(250);
  assert.doesNotMatch(written(), /drill/);
});

test("the page outlives its leader, marks stale data without a quorum, and recovers", async () => {
  const token = sheepctl("create token viewer");
  sheepctl("cluster transfer s1");
  await go(page, "");
  await see(page, "s1 leads in term");
  await control("kill/s1");
  await see(page, /s[23] leads in term/);
  await see(page, "s1 broken");
  sheepctl("scale deployment web --replicas 3");
  await see(page, "3 of 3 pods ready");
  await look(page, "failover");

  await control("kill/s2");
  await see(page, "Stale data");
  await page.reload();
  const direct = await open(`${process.env.SERVER}/ui`);
  await direct.getByLabel("token").fill("wrong");
  await direct.keyboard.press("Enter");
  await see(direct, "does not accept this token");
  await direct.getByLabel("token").fill(token);
  await direct.keyboard.press("Enter");
  for (const p of [page, direct]) {
    await see(p, "The cluster has no leader", "h1");
    await see(p, "Stale data");
    await see(p, "3 of 3 pods ready");
  }
  await look(page, "stale");
  await inHistory(/ongoing .* has no quorum/);
  assert.match(sheepctl("history"), /deployment\/default\/web: revision 1 deploys/);

  await control("restore");
  sheepctl("scale deployment web --replicas 4");
  for (const p of [page, direct]) {
    await see(p, /3 of 3 servers healthy.*4 of 4 pods ready/);
    await see(p, /^Live$/);
  }
});

test("the history has all of that, and each user sees their part", async () => {
  await go(page, "page=history");
  await see(page, "Incidents and changes");
  const folded = page.getByRole("button", { name: /^Show all|^\d+ details?$/ });
  while (await folded.count()) await folded.first().click();
  for (const text of [
    /became the leader in term \d+: s1 (refused connections|stopped responding)/,
    /handed over on request/,
    /The quorum was lost.*no response from s1, s2/,
    /Nobody observed this time/,
    /deployment\/default\/web revision 2 deploys e2e\/web:1 · by \S+ · completed/,
    /Transfer drill passed.* s lost/,
    /sheepctl cluster transfer s1/,
  ])
    await see(page, text, ".past");
  for (const name of ["CPU", "Memory", "Disk"]) await see(page, /peak \d+%/, `.plot[aria-label=${name}]`);
  await look(page, "history");
  console.log(sheepctl("history --since 1h"));

  /** @returns {import("../src/data/history").History} */
  const read = (flags = "") => JSON.parse(sheepctl(`history -o json${flags}`));
  const { events, unknown } = read();
  const outage = events.findLast((e) => e.kind === "quorum");
  const middle = (Date.parse(outage?.start ?? "") + Date.parse(outage?.end ?? "")) / 2;
  assert.ok(unknown.some(({ start, end }) => Date.parse(start) < middle && middle < Date.parse(end)));
  assert.ok(events.find((e) => e.subject === "pod/default/broken")?.end);

  sheepctl("create rolebinding dora --clusterrole view --user dora");
  const own = read(" --as dora");
  assert.deepEqual(new Set(own.events.map((e) => e.namespace ?? e.kind)), new Set(["default", "quorum"]));
  assert.deepEqual([own.partial, own.nodes], [true, []]);
  assert.doesNotMatch(JSON.stringify(own), /\bs[123]\b/);
  assert.throws(() => read(" --as dora -n kube-system"), /Forbidden/);
  assert.throws(() => read(" --since 31d"), /at most 30d/);
  assert.throws(() => sheepctl("get --raw /shepherd/v1/history?since=-1h"), /at most 30d/);

  /** @param {string} kind */
  const note = (kind) =>
    sheepctl(
      "create --raw /shepherd/v1/history/notes -f - --as dora",
      JSON.stringify({ id: "0123456789abcdef", kind, fault: "hang", message: "practice" }),
    );
  assert.throws(() => note("drill"), /Forbidden/);
  sheepctl("create clusterrolebinding dora --clusterrole shepherd:drill --user dora");
  assert.throws(() => note("command"), /Forbidden/);
  note("drill");
  assert.match(sheepctl("history practice"), /practice; by dora/);
});

test("watches leave a server that goes silent, in several tabs", async () => {
  const tabs = [page, await page.context().newPage(), await page.context().newPage()];
  for (const tab of tabs) {
    await tab.goto(new URL(`#${web}`, link).href);
    await see(tab, "4/4");
  }
  const probe = await page.waitForResponse((r) => r.ok() && r.url().endsWith("/namespaces/default"));
  await control(`unplug/s${/(\d):/.exec(probe.headers()["shepherd-server"] ?? "")?.[1]}`);
  sheepctl("label deployment web after=unplug");
  for (const tab of tabs) await see(tab, "after=unplug");
});
