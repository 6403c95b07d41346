// Measures the page for BenchmarkDashboard. CPU time is that of the page's main thread.
import assert from "node:assert/strict";
import { close, go, incidents, look, open, see, startProxy } from "./fixture.js";

const page = await open(await startProxy());
const devtools = await page.context().newCDPSession(page);
await devtools.send("Performance.enable", { timeDomain: "threadTicks" });

/** @param {string} name */
const metric = async (name) =>
  (await devtools.send("Performance.getMetrics")).metrics.find((m) => m.name === name)?.value ?? Number.NaN;

/** @param {string} name @param {() => Promise<unknown>} action */
async function measure(name, action) {
  const [before, start] = [await metric("TaskDuration"), Date.now()];
  await action();
  const [elapsed, cpu] = [Date.now() - start, 1000 * ((await metric("TaskDuration")) - before)];
  const elements = await page.locator("*").count();
  console.log(`${name}: ${elapsed} ms, ${cpu.toFixed()} ms CPU, ${elements} elements`);
  assert.ok(elements < 3000);
}

try {
  await measure("load the overview", () => see(page, "of 10,000 pods ready"));
  await measure("follow changes", () => page.waitForTimeout(5000));
  await look(page, "scale");
  await measure("load the list", () => go(page, "kind=pods").then(() => see(page, "10,000 objects")));
  await measure("scroll 120 frames", () =>
    page.locator(".window").evaluate(async (list) => {
      for (let i = 0; i < 120; i++) {
        list.scrollTop += 120;
        await new Promise(requestAnimationFrame);
      }
    }),
  );
  await page.locator(".window").evaluate((list) => list.scrollTo(0, list.scrollHeight));
  await see(page, "n09999");
  await measure("sort", () => page.getByRole("button", { name: "Node" }).click());
  await look(page, "scrolled");
  await measure("search", () =>
    page
      .getByLabel("Search")
      .fill("n07777")
      .then(() => see(page, "1 of 10,000")),
  );
  await devtools.send("HeapProfiler.collectGarbage");
  console.log(`heap: ${((await metric("JSHeapUsedSize")) / 2 ** 20).toFixed()} MiB`);
  assert.deepEqual(incidents, []);
} finally {
  await close();
}
