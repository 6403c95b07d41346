// The page with a history of three days. cluster/health/recorder/days_test.go records it, and sends it on standard input.
import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { after, test } from "node:test";
import { close, follow, go, look, open, see } from "./fixture.js";

const histories = JSON.parse(readFileSync(0, "utf8"));
const { time, sites } = histories["30d"];
const site = { ...sites[0], kind: "Ingress", status: "ok", summary: "it responds" };
/** @type {Record<string, object>} */
const responses = {
  "/local/session": { namespace: "", cluster: "farm", user: "admin" },
  "/local/status": { leader: "b", term: 2, members: [] },
  "/shepherd/v1/findings": { time, sites: [site] },
  "/apis/authorization.k8s.io/v1/selfsubjectrulesreviews": { status: { resourceRules: [], nonResourceRules: [] } },
};
const server = createServer((request, response) => {
  const { pathname, searchParams } = new URL(request.url ?? "", "http://localhost");
  const body = histories[searchParams.get("since") ?? ""] ?? responses[pathname] ?? { metadata: {}, items: [] };
  response.setHeader("Date", new Date(time).toUTCString());
  response.end(pathname === "/ui/" ? readFileSync("../dist/index.html") : JSON.stringify(body));
});
await once(server.listen(0, "127.0.0.1"), "listening");
const { port } = /** @type {import("node:net").AddressInfo} */ (server.address());
const page = await open(`http://127.0.0.1:${port}/ui/#page=history`, false);

after(async () => {
  await close();
  server.close();
});

test("a history of three days opens as a week, with an outage across midnight", async () => {
  await see(page, "Week", "[aria-current]");
  const outage = page.locator(".incident", { hasText: "host/shop.test" });
  assert.match(
    await outage.innerText(),
    /Jan 1 23:50:\d\d.*service\/shop\/web was edited.*(19|20)m.*until Jan 2, 00:10/s,
  );
  await see(page, "20m down · 6h 5m unknown");
  await see(page, "99.49%", ".lanes"); // 20 minutes of 66 hours, because unobserved time does not count
  await look(page, "days");

  await follow(page, "Day");
  await see(page, "100%", ".lanes");
  assert.equal(await outage.count(), 0);
});

test("the card of a repaired site says when it has failed, and what had changed", async () => {
  await go(page, "page=sites");
  await see(page, /Last failure: Jan 1, 23:50/, "article.ok");
  assert.match(await page.getByLabel("Last failure").innerText(), /2d ago.*502.*service\/shop\/web was edited/s);
  await look(page, "repaired");
});
