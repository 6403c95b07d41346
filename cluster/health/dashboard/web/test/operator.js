// An operator works in the page while another user changes the same objects, and then machines fail.
// The tests run in order and build on each other.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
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

/** @param {string} apiVersion @param {string} kind @param {string} name @param {object} rest */
const create = (apiVersion, kind, name, rest) => apply({ apiVersion, kind, metadata: { name }, ...rest });

/** @param {string} name @param {string[]} args */
const tools = (name, ...args) => ({ name, image: "e2e/tools:1", args });

/** @param {string} name @param {object[]} containers @param {Record<string, string>} labels */
function deploy(name, containers, labels = { app: name }, pod = {}) {
  const template = { metadata: { labels }, spec: { terminationGracePeriodSeconds: 1, containers, ...pod } };
  create("apps/v1", "Deployment", name, { spec: { selector: { matchLabels: labels }, template } });
}

/** @param {string} name @param {string} storage */
function claim(name, storage) {
  const spec = { accessModes: ["ReadWriteOnce"], resources: { requests: { storage } } };
  create("v1", "PersistentVolumeClaim", name, { spec });
}

/** @param {string} node */
const on = (node) => ({ nodeSelector: { "kubernetes.io/hostname": node } });
/** @param {string} object */
const read = (object) => JSON.parse(sheepctl(`get ${object} -o json`));
/** @param {string} object @param {object} change */
const meanwhile = (object, change) => sheepctl(`patch ${object} -p ${JSON.stringify(change)}`);
/** @param {string} app */
const podOf = (app) => read(`pods -l app=${app}`).items[0].metadata.name;

deploy("crash", [tools("proxy", "sleep"), tools("app", "crash")]);
deploy("web", [{ name: "web", image: "e2e/web:1" }], undefined, on("w1"));
deploy("talk", [tools("talk", "count", "1500")], undefined, on("w2"));
deploy("canary", [tools("canary", "sleep")], { app: "talk", track: "canary" }, on("w1"));

const page = await open(await startProxy());
await see(page, /^Live$/); // until then, another route would replace the link's token
const replicated = "[aria-label='Replicated volumes']";
const text = page.getByRole("textbox", { name: "YAML" });
/** @param {string} kind @param {string} name */
const visit = (kind, name, tab = "") => go(page, `kind=${kind}&namespace=default&name=${name}&tab=${tab}`);
/** @param {string} name */
const press = (name) => page.getByRole("button", { name, exact: true }).click();
/** @param {string | RegExp} old @param {string} replacement */
const change = async (old, replacement) => text.fill((await text.inputValue()).replace(old, replacement));

async function save() {
  await press("Save");
  await see(page, "Your change was saved");
}

async function downloaded() {
  const [download] = await Promise.all([page.waitForEvent("download"), press("Download all")]);
  return readFileSync(await download.path(), "utf8");
}

after(close);
afterEach(() => assert.deepEqual(incidents.splice(0), []));

test("a Secret is edited as text, and a key that both users change is a conflict", async () => {
  const stored = () => Object.values(read("secret login").data).map((value) => atob(value));
  create("v1", "Secret", "login", { data: { binary: "//4=" }, stringData: { password: "old", user: "ann" } });
  await visit("secrets", "login", "YAML");
  await page.getByText("Show the Secret").click();
  await press("Edit");
  await change("//4=", "Passw0rd1234");
  await press("Review changes");
  await see(page, "data.binary: data has only binary values");
  await change("Passw0rd1234", "//4=");
  await change("'old'", "Passw0rd1234");
  await press("Review changes");
  await see(page, "password: 'Passw0rd1234'", "ins");
  await save();
  assert.deepEqual(stored(), ["\xff\xfe", "Passw0rd1234", "ann"]);

  await press("Edit");
  await change("Passw0rd1234", "mine");
  await press("Review changes");
  await see(page, "password: 'mine'", "ins");
  meanwhile("secret login", { stringData: { password: "theirs", user: "bob" } });
  await press("Save");
  await see(page, "Somebody else has also changed data.password");
  await see(page, "password: 'theirs'", "del");
  assert.deepEqual(stored().slice(1), ["theirs", "bob"]);
  await look(page, "secret-conflict");
  await press("Use my values");
  await save();
  assert.deepEqual(stored(), ["\xff\xfe", "mine", "bob"]);
});

test("changes of neighboring lines both stay, and an error is a sentence", async () => {
  sheepctl("set env deployment/web A=1 B=1");
  await visit("deployments.apps", "web", "YAML");
  await press("Edit");
  await change("replicas: 1", "replicas: -1");
  await press("Review changes");
  await see(page, /^Deployment.apps "web" is invalid: spec.replicas/, ".notice");
  assert.doesNotMatch(await page.innerText(".notice"), /kind: Status|apiVersion/);

  await change("replicas: -1", "replicas: 1");
  await change(/(name: B\s+value: )"1"/, '$1"mine"');
  sheepctl("set env deployment/web A=theirs C=theirs");
  await press("Review changes");
  await see(page, "Their change is kept");
  await save();
  assert.deepEqual(read("deployment web").spec.template.spec.containers[0].env, [
    { name: "A", value: "theirs" },
    { name: "B", value: "mine" },
    { name: "C", value: "theirs" },
  ]);
});

test("a rollback asks again if the template has changed meanwhile", async () => {
  const variables = () => read("deployment web").spec.template.spec.containers[0].env?.length ?? 0;
  const confirm = () => page.getByRole("dialog").getByRole("button", { name: "Roll back" }).click();
  await visit("deployments.apps", "web", "Revisions");
  await page.getByLabel("Revision 1", { exact: true }).getByRole("button", { name: "Roll back" }).click();
  sheepctl("set env deployment/web LATE=1");
  await confirm();
  await see(page, "Nothing was rolled back", "dialog");
  await see(page, "env[LATE]", "dialog");
  assert.doesNotMatch(await page.innerText("dialog"), /may have been made/);
  assert.equal(variables(), 4);
  await look(page, "rollback-again");
  await confirm();
  await page.locator("dialog").waitFor({ state: "detached" });
  assert.equal(variables(), 0);
});

test("a paused Deployment is resumed, and scaling warns of an autoscaler", async () => {
  sheepctl("rollout pause deployment/web");
  await see(page, "Rollout paused");
  await act(page, "Resume");
  await page.getByText("Rollout paused").waitFor({ state: "detached" });
  assert.ok(!read("deployment web").spec.paused);

  sheepctl("autoscale deployment web --min 1 --max 4");
  await press("Scale");
  await see(page, "The autoscaler web keeps it between 1 and 4 replicas", "dialog");
  await look(page, "autoscaler");
  await press("Cancel");
  sheepctl("delete hpa web");
});

test("the last line of a crash is in sight, and the finding leads to it", async () => {
  await go(page, "");
  const command = page.locator(".finding code", { hasText: /^sheepctl logs crash-.* -c app --previous$/ }).first();
  assert.match(execFileSync("sh", ["-ec", await command.innerText()], { encoding: "utf8" }), /the last words\n$/);
  await command.getByRole("link").click();
  await see(page, "the last words", "[role=log]");
  assert.equal(await page.getByLabel("Container").inputValue(), "app");

  await follow(page, "Summary");
  await see(page, "the last words", ".excerpt");
  await look(page, "crash-end");
  const hiddenPixels = await page.locator(".excerpt").evaluate((e) => ({
    inBox: Math.floor(e.scrollHeight - e.scrollTop - e.clientHeight),
    belowWindow: Math.max(0, e.getBoundingClientRect().bottom - innerHeight),
  }));
  assert.deepEqual(hiddenPixels, { inBox: 0, belowWindow: 0 });
  sheepctl("delete deployment crash");
});

test("a workload has the pods that it owns, and its logs show their limit", async () => {
  sheepctl("rollout status deployment/canary");
  await visit("deployments.apps", "talk");
  await see(page, /^talk-/, "[aria-label=Pods]");
  assert.doesNotMatch(await page.innerText("[aria-label=Pods]"), /canary/);
  await follow(page, "Logs");
  await see(page, "line 1499", "[role=log]");
  await see(page, /· 1 pod$/);
  await see(page, "The last 200 lines of each log");
  await page.getByLabel("Search").fill("line 999");
  await see(page, "Earlier lines were not searched", "[role=log]");
  await look(page, "logs-limit");
  await press("Load more");
  await see(page, "line 999", "[role=log]");
  assert.match(await downloaded(), /^==> talk-.*\/talk <==\n\S+ line 0\n[^=]* line 1499\n+$/);

  await page.locator(".line a").click();
  await see(page, "The last 1,000 lines");
  await press("Load more");
  await see(page, /^1,500 lines$/);
  await see(page, /^line 0\s/, "[role=log]");
  assert.equal((await downloaded()).trimEnd().split("\n").length, 1500);
});

test("a CronJob has its manual runs", async () => {
  const template = { spec: { restartPolicy: "Never", containers: [tools("job", "exit", "0")] } };
  create("batch/v1", "CronJob", "report", { spec: { schedule: "0 0 1 1 *", jobTemplate: { spec: { template } } } });
  sheepctl("create job by-hand --from cronjob/report");
  create("batch/v1", "Job", "report-12345678", { spec: { template } });
  sheepctl("wait --for condition=Complete job/by-hand job/report-12345678 --timeout 2m");
  await visit("cronjobs.batch", "report");
  await see(page, /^by-hand-/, "[aria-label=Pods]");
  assert.doesNotMatch(await page.innerText("[aria-label=Pods]"), /12345678/);
  await follow(page, "Logs");
  await see(page, /^out$/, ".line:has(a[title^=by-hand])");
});

test("sizes sort by their value", async () => {
  const sizes = ["900Ki", "20Mi", "1G", "1Gi"];
  for (const [i, storage] of sizes.toReversed().entries()) {
    const spec = { capacity: { storage }, accessModes: ["ReadOnlyMany"], hostPath: { path: "/none" } };
    create("v1", "PersistentVolume", `size-${i}`, { spec: { ...spec, storageClassName: "none" } });
  }
  await go(page, "kind=persistentvolumes&search=size-");
  await see(page, "size-3", "table");
  await press("Capacity");
  await page.locator("th[aria-sort]").waitFor();
  assert.deepEqual(await page.locator("td", { hasText: /^\d+[KMG]i?$/ }).allInnerTexts(), sizes);
});

test("the page of a server signs in and out", async () => {
  const { token } = createUser("editor", "edit");
  const direct = await open(`${process.env.SERVER}/ui/`);
  const signIn = async (/** @type {string} */ typed) => {
    await direct.getByLabel("token").fill(typed);
    await direct.keyboard.press("Enter");
  };
  await signIn("wrong");
  await see(direct, "does not accept this token", ".notice");
  await look(direct, "signin");
  await signIn(` ${token} `);
  await see(direct, "default/editor", ".identity");
  await see(direct, /^Live$/);
  await go(direct, "kind=deployments.apps&namespace=default&name=talk");
  await see(direct, /^talk-/, "[aria-label=Pods]");
  await follow(direct, "Logs");
  await see(direct, "line 1499", "[role=log]");
  await go(direct, "kind=secrets&namespace=default&name=login&tab=YAML");
  await direct.getByText("Show the Secret").click();
  await see(direct, "password: 'mine'");

  await direct.getByRole("button", { name: "Sign out" }).click();
  await see(direct, "Sign in to Shepherd");
  assert.doesNotMatch(await direct.innerText("body"), /password: |Unauthorized/);
  assert.doesNotMatch(await direct.evaluate(() => JSON.stringify([sessionStorage, localStorage])), /eyJ|editor/);
  assert.deepEqual(await direct.context().cookies(), []);
  await direct.goBack();
  await direct.reload();
  await see(direct, "Sign in to Shepherd");

  await signIn(token);
  await see(direct, /^Live$/);
  sheepctl("delete serviceaccount editor");
  await see(direct, "Sign in to Shepherd");
  await direct.close();
});

test("backups in S3 say what was saved each time, and the page's command restores a claim", async () => {
  const { HOME, S3_BUCKET, S3_ENDPOINT, S3_CREDENTIALS } = process.env;
  claim("data", "1Mi");
  const db = { ...tools("db", "sleep"), volumeMounts: [{ name: "data", mountPath: "/data" }] };
  deploy("db", [db], undefined, {
    ...on("w1"),
    volumes: [{ name: "data", persistentVolumeClaim: { claimName: "data" } }],
  });
  sheepctl("rollout status deployment/db");
  sheepctl(`backup passphrase ${HOME}/pass`);
  const target = `--to s3://${S3_BUCKET}/prod --s3-endpoint ${S3_ENDPOINT} --s3-credentials-file ${S3_CREDENTIALS}`;
  sheepctl(`backup schedule --volumes ${target} --passphrase-file ${HOME}/pass`);
  sheepctl("backup now");
  await follow(page, "Backups");
  const point = page.locator(".point", { hasText: "1 claim: default/data" }).first();
  await point.getByRole("button", { name: "Restore…" }).click();
  await see(page, `s3://${S3_BUCKET}/prod`, "[aria-label=Locations] article.ok");
  const restore = await point.getByText("restore-volume").innerText();
  assert.match(execFileSync("sh", ["-ec", restore], { encoding: "utf8" }), /has the data of default\/data/);

  await page.waitForTimeout(2000); // the backups of one second are one point in time
  sheepctl("backup schedule --volumes=false");
  await page.waitForTimeout(2000);
  sheepctl("backup now");
  await page.reload();
  await see(page, "In your time zone");
  const newest = page.locator(".point").first();
  await newest.getByRole("button", { name: "Restore…" }).click();
  assert.match(await newest.innerText(), /no volume was saved then.*4 copies: s1, s2, s3, the bucket/s);
  assert.match(
    await newest.innerText(),
    new RegExp(`cluster restore s3://${S3_BUCKET}/prod/.* --s3-endpoint ${S3_ENDPOINT}`),
  );
  await look(page, "backups-s3");
});

test("a lost shell says so in plain words", async () => {
  await visit("pods", podOf("db"), "Shell");
  await page.getByLabel("Command").fill("/tools sleep");
  await press("Connect");
  await see(page, "ready", ".xterm-rows");
  await control("kill/w1");
  await see(page, /./, ".notice");
  assert.match(await page.innerText(".notice"), /^The connection to the container was lost/);
  await control("restore");
});

// The workers have no DRBD, so the volume is only its record. The servers judge it as any other.
test("a replicated volume shows its copies", async () => {
  const size = 2 ** 30;
  const copies = ["w1", "w2"].map((node) => ({ node, state: "Current" }));
  const record = { version: 1, port: 29000, epoch: 1, copies, requested: size, size, usable: size };
  const terms = [{ matchExpressions: [{ key: "kubernetes.io/hostname", operator: "In", values: ["w1", "w2"] }] }];
  const common = { accessModes: ["ReadWriteOnce"], storageClassName: "replicated" };
  create("v1", "PersistentVolume", "notes", {
    metadata: { name: "notes", annotations: { "shepherd.io/replicas": JSON.stringify(record) } },
    spec: {
      ...common,
      capacity: { storage: "1Gi" },
      local: { path: "/dev/drbd29000" },
      nodeAffinity: { required: { nodeSelectorTerms: terms } },
    },
  });
  create("v1", "PersistentVolumeClaim", "notes", {
    spec: { ...common, volumeName: "notes", resources: { requests: { storage: "1Gi" } } },
  });
  await follow(page, "Volumes");
  for (const shown of ["default/notes", /^w1 /, /^w2 /, "1.0 GiB", "no longer has"]) await see(page, shown, replicated);
  assert.doesNotMatch(await page.innerText(replicated), /Redundant/);
});

test("the pods and copies of a lost worker are lost on every page", async () => {
  await go(page, "");
  await control("unplug/w2");
  const square = page.locator(".squares .failed[title^='default/talk-'][title$=': Lost']");
  await square.waitFor();
  assert.equal(await page.locator("article:has(h3:text-is('w2')) .squares .ok").count(), 0);
  await look(page, "lost-overview");
  await square.click();
  await see(page, /^Lost$/, ".facts .failed");
  await see(page, "Lost with its node", "[aria-label=Containers]");
  await look(page, "lost-pod");
  for (const route of ["kind=pods", "kind=nodes&name=w2", "kind=deployments.apps&namespace=default&name=talk"]) {
    await go(page, route);
    await see(page, /^Lost$/, "tr:has-text('talk-') .failed");
  }
  await follow(page, "Volumes");
  await see(page, "w2 Node is down", replicated);
  await look(page, "lost-copy");
  await control("plug/w2");
});

test("a broken site stays red while its leader dies, and Backups names the dead server", async () => {
  sheepctl("expose deployment web --port 80 --target-port 9");
  sheepctl("create ingress web --class shepherd --rule shop.example.com/*=web:80");
  sheepctl("cluster transfer s1");
  await go(page, "");
  await page.getByLabel("Namespace").selectOption("kube-system");
  await see(page, "s1 leads in term");
  await see(page, "shop.example.com is failing", "h1");
  const headlines = await page.locator("h1").evaluateHandle((h1) => {
    const seen = new Set();
    const record = () => seen.add(`${h1.className}: ${h1.textContent}`);
    new MutationObserver(record).observe(h1, { subtree: true, childList: true, characterData: true, attributes: true });
    return seen;
  });
  await control("kill/s1");
  await see(page, /s[23] leads in term/);
  await see(page, "server/s1", ".finding.failed");
  await see(page, "shop.example.com is failing", "h1");
  for (const line of await headlines.evaluate((seen) => [...seen])) assert.match(line, /^toned failed: /);

  await page.locator(".site.failed").click();
  await see(page, /^Since /, "article.failed:has-text('shop.example.com')");
  await look(page, "site-since");
  await follow(page, "Backups");
  await see(page, "The backups on s1 are not listed");
  await look(page, "backups-silent");
});

test("the history is searched by the words of its rows", async () => {
  await go(page, "page=history&since=1h");
  await page.getByLabel("Namespace").selectOption("");
  await page.getByLabel("Search").fill("transfer by shepherd-admin");
  await page.waitForURL(/search=transfer/);
  await see(page, "sheepctl cluster transfer s1", ".incident");
});
