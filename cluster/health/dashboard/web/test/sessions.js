// Sessions begin and end at a server's own page, data is deleted, and servers and a bucket hang.
// The tests run in order and build on each other.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { createPrivateKey, sign } from "node:crypto";
import { after, afterEach, test } from "node:test";
import { act, apply, close, control, follow, go, incidents, look, open, see, sheepctl, startProxy } from "./fixture.js";

/** @typedef {import("playwright-core").Page} Page */

const { HOME, SERVER, OIDC_ISSUER, OIDC_KEY = "", S3_BUCKET, S3_ENDPOINT, S3_CREDENTIALS } = process.env;

/** An ID token of the provider that the servers trust. @param {string} user */
function idToken(user, seconds = 3600) {
  const encode = (/** @type {object} */ part) => Buffer.from(JSON.stringify(part)).toString("base64url");
  const claims = { iss: OIDC_ISSUER, aud: "a", sub: user, exp: Math.floor(Date.now() / 1000) + seconds };
  const text = `${encode({ alg: "RS256" })}.${encode(claims)}`;
  return `${text}.${sign("sha256", Buffer.from(text), createPrivateKey(OIDC_KEY)).toString("base64url")}`;
}

/** @param {Page} tab @param {string} typed */
async function signIn(tab, typed) {
  await tab.getByLabel("token").fill(typed);
  await tab.keyboard.press("Enter");
}

/** @param {Page} tab @param {string} name */
const press = (tab, name) => tab.getByRole("button", { name, exact: true }).click();
/** @param {Page} tab */
const editor = (tab) => tab.getByRole("textbox", { name: "YAML" });
/** @param {Page} tab @param {string} old @param {string} replacement */
const change = async (tab, old, replacement) =>
  editor(tab).fill((await editor(tab).inputValue()).replace(old, replacement));
/** @param {Record<string, string>} data */
const setFiles = (data) =>
  apply({ apiVersion: "v1", kind: "ConfigMap", metadata: { namespace: "shop", name: "files" }, data });
const files = () => JSON.parse(sheepctl("get configmap files -n shop -o json")).data;
const editFiles = "kind=configmaps&namespace=shop&name=files&tab=YAML";

/** @param {string} kind @param {string} namespace @param {string} name @param {object} spec @param {object} pod */
function workload(kind, namespace, name, spec, pod = {}, annotations = {}) {
  const containers = [{ name, image: "e2e/tools:1", args: ["sleep"] }];
  const template = { metadata: { labels: { name } }, spec: { terminationGracePeriodSeconds: 1, containers, ...pod } };
  const metadata = { namespace, name, annotations };
  apply({ apiVersion: "apps/v1", kind, metadata, spec: { selector: { matchLabels: { name } }, template, ...spec } });
}

sheepctl("create namespace shop");
for (const user of ["ann", "bob"]) sheepctl(`create rolebinding ${user} -n shop --clusterrole edit --user sso:${user}`);
const page = await open(await startProxy());
await see(page, /^Live$/);
const direct = await open(`${SERVER}/ui/`);

after(close);
afterEach(() => assert.deepEqual(incidents.splice(0), []));

test("a colleague signs in with an OIDC token, and begins in her only namespace", async () => {
  await signIn(direct, "pässword…");
  await see(direct, "That is not a token", ".notice");
  await signIn(direct, idToken("ann").slice(0, -9));
  await see(direct, "The cluster does not accept this token", ".notice");
  await signIn(direct, `Bearer "${idToken("ann")}"`);
  await see(direct, "sso:ann", ".identity");
  await see(direct, /pods ready in shop/);
  assert.equal(await direct.getByLabel("Namespace").inputValue(), "shop");
  await follow(direct, "Pods");
  await see(direct, "0 objects in shop");
});

test("a file with a tab is edited by its lines, and only a clashing line is decided", async () => {
  const indented = " first\n\tsecond \n\n";
  setFiles({ conf: "port = 80 \nall:\n\tmake\n", indented });
  await go(direct, editFiles);
  await see(direct, /conf: \|\s+port = 80\s+all:\s+make/, "pre");
  await press(direct, "Edit");
  await change(direct, "port = 80 ", "port = 81");
  setFiles({ conf: "port = 82\nworkers = 4\nall:\n\tmake\n", indented });
  await press(direct, "Review changes");
  await press(direct, "Use my values");
  await see(direct, "Their other changes are kept");
  assert.deepEqual(await direct.locator(".diff :is(ins, del)").allInnerTexts(), ["-    port = 82", "+    port = 81"]);
  await press(direct, "Save");
  await see(direct, "Your change was saved");
  assert.deepEqual(files(), { conf: "port = 81\nworkers = 4\nall:\n\tmake\n", indented });

  await press(direct, "Edit");
  await change(direct, "data:\n", "data:\n  port: 8080\n");
  await press(direct, "Review changes");
  await see(direct, /^data\S* takes text, and has a number. Put that between quotes/, ".notice");
  await act(direct, "Discard");
});

test("a draft outlasts the expiry of its token, for the same user only", async () => {
  for (const [user, keeps] of /** @type {const} */ ([
    ["ann", true],
    ["bob", false],
  ])) {
    await press(direct, "Sign out");
    await signIn(direct, idToken("ann", 20));
    await see(direct, "sso:ann", ".identity");
    await go(direct, editFiles);
    await press(direct, "Edit");
    await change(direct, "workers = 4", "workers = 5");
    await see(direct, "Your session has ended");
    await see(direct, "This tab keeps your unsaved edit");
    await signIn(direct, idToken(user));
    await see(direct, `sso:${user}`, ".identity");
    if (keeps) assert.match(await editor(direct).inputValue(), /workers = 5/);
    else await see(direct, /workers = 4/, "pre");
  }
});

test("a sign-out ends the sessions and the drafts of all tabs", async () => {
  await press(direct, "Edit");
  await change(direct, "workers = 4", "workers = 6");
  // A tab that a page opens gets a copy of its sessionStorage, as a duplicate does.
  const duplicate = async () =>
    (await Promise.all([direct.waitForEvent("popup"), direct.evaluate(() => void window.open(location.href))]))[0];
  const [second, away] = [await duplicate(), await duplicate()];
  await see(away, "sso:bob", ".identity");
  await away.goto(process.env.CONTROL ?? ""); // it misses the event
  await press(second, "Sign out");
  await away.goBack();
  for (const tab of [direct, second, away]) await see(tab, "Sign in to Shepherd");
  assert.doesNotMatch(await direct.innerText("body"), /unsaved|session has ended/);
  await signIn(direct, idToken("bob"));
  await see(direct, /workers = 4/, "pre");
  for (const tab of [direct, second, away]) await tab.close();
});

test("the dialog of Restart says what will happen", async () => {
  workload("StatefulSet", "shop", "db", { updateStrategy: { type: "OnDelete" } });
  const release = (/** @type {string} */ image) => {
    const pod = { containers: [{ name: "web", image, args: ["sleep"], imagePullPolicy: "Never" }] };
    workload("Deployment", "shop", "web", { progressDeadlineSeconds: 10 }, pod, {
      "shepherd.io/auto-rollback": "true",
    });
  };
  release("e2e/tools:1");
  sheepctl("wait deployment/web -n shop --for=jsonpath={.status.availableReplicas}=1 --timeout=300s");
  await go(page, "kind=statefulsets.apps&namespace=shop&name=db");
  await press(page, "Restart");
  await see(page, "No pod restarts now, because its update strategy is OnDelete", "dialog");
  await press(page, "Cancel");

  release("e2e/absent:2");
  await go(page, "kind=deployments.apps&namespace=shop&name=web&tab=Revisions");
  await see(page, "Runs after the automatic rollback");
  await press(page, "Restart");
  await see(page, /rolls out the failed release again, with e2e\/absent:2.*roll back to revision \d/, "dialog");
  await look(page, "restart");
  await press(page, "Cancel");
});

test("a log line that is cut shows the word that was searched", async () => {
  const containers = [{ name: "long", image: "e2e/tools:1", args: ["look", `say ${"x".repeat(9000)} needle y`] }];
  workload("Deployment", "shop", "long", {}, { containers });
  await go(page, "kind=deployments.apps&namespace=shop&name=long&tab=Logs");
  await see(page, /x…$/, "[role=log]");
  await page.getByLabel("Search").fill("NEEDLE");
  await see(page, /^…x+ needle y$/, "[role=log]");
  sheepctl("delete deployment long web -n shop");
});

test("the data of a deleted namespace is listed, and the page's command brings it back", async () => {
  sheepctl("create namespace blog");
  const spec = { accessModes: ["ReadWriteOnce"], resources: { requests: { storage: "1Mi" } } };
  apply({ apiVersion: "v1", kind: "PersistentVolumeClaim", metadata: { namespace: "blog", name: "posts" }, spec });
  const containers = [
    { name: "db", image: "e2e/tools:1", args: ["sleep"], volumeMounts: [{ name: "d", mountPath: "/d" }] },
  ];
  workload(
    "Deployment",
    "blog",
    "db",
    {},
    { containers, volumes: [{ name: "d", persistentVolumeClaim: { claimName: "posts" } }] },
  );
  sheepctl("rollout status deployment/db -n blog");
  sheepctl("exec -n blog deployment/db -- /tools write /d/file rows");
  sheepctl("delete namespace blog");
  const kept = page.getByLabel("Kept data of deleted claims");
  for (const name of ["Backups", "History", "Volumes"]) {
    await follow(page, name);
    await see(page, name, "h1");
    assert.match(await kept.innerText(), /blog\/posts.*Its namespace was deleted.*kept until \w+ \d+, [\d:]+/s);
    await look(page, `kept-${name}`);
  }
  assert.doesNotMatch(await page.innerText("main"), /No claims found/);
  assert.match(sheepctl("volume list"), /blog\/posts .* \d{4}-\S+Z +run `sheepctl backup restore-namespace blog`/);
  execFileSync("sh", ["-ec", await kept.locator("code").innerText()]);
  assert.equal(sheepctl("exec -n blog deployment/db -- /tools show /d/file"), "rows");
  await kept.waitFor({ state: "detached" });
});

test("a drill that is stopped after a round has not failed", async () => {
  await go(page, "page=drill");
  await press(page, "Start drill");
  await page.getByLabel("Rounds").fill("50");
  await page.keyboard.press("Enter");
  await see(page, /^Round ([2-9]|\d\d) of 50/);
  await press(page, "Stop");
  await see(page, /^Stopped$/, ".badge.unknown");
  assert.doesNotMatch(await page.innerText("main"), /Failed|FAILED/);
  await follow(page, "History");
  await see(page, /drill stopped after passing.* s lost · the longest interruption was that of/, ".incident");
  assert.equal(await page.locator(".incident", { hasText: "drill stopped" }).locator(".badge.failed").count(), 0);
});

test("the page leaves a leader that hangs", async () => {
  await follow(page, "Overview");
  await see(page, "3 of 3 servers healthy");
  const { leader } = JSON.parse(sheepctl("cluster status -o json"));
  await control(`hang/${leader}`);
  try {
    await see(page, `server/${leader}`, ".finding");
    await see(page, "2 of 3 servers healthy");
    await see(page, /^Live$/, ".brand");
    assert.doesNotMatch(await page.innerText("main"), /Stale/);
  } finally {
    await control(`resume/${leader}`);
  }
  await see(page, "3 of 3 servers healthy");
});

test("a bucket that hangs holds up no other backups on the page", async () => {
  sheepctl(`backup passphrase ${HOME}/pass`);
  const target = `--to s3://${S3_BUCKET}/prod --s3-endpoint ${S3_ENDPOINT} --s3-credentials-file ${S3_CREDENTIALS}`;
  sheepctl(`backup schedule --volumes ${target} --passphrase-file ${HOME}/pass`);
  sheepctl("backup now");
  await follow(page, "Backups");
  await see(page, "4 copies: s1, s2, s3, the bucket", ".point");
  assert.ok((await fetch(`${S3_ENDPOINT}/hang`, { method: "POST" })).ok);
  await page.reload();
  await see(page, "3 copies: s1, s2, s3", ".point");
  await see(page, `s3://${S3_BUCKET}/prod`, ".finding");
  await see(page, "The claims cannot be listed");
  await see(page, /^Live$/, ".brand");
  await look(page, "bucket-hangs");
});
