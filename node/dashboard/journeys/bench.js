// The cost of the pages, on the cluster of cluster-tests/src/dashboard_bench.rs.

import { readFileSync } from "node:fs";
import { setTimeout } from "node:timers/promises";
import { browser, open, press, sees, visit } from "./browser.js";
import { balanced, fleet, json, nodes, preferLeader } from "./cluster.js";

const PATHS = [
  "/",
  ...["", "releases", "metrics", "logs", "variables"].map((it) => `/apps/app7/prod/${it}`),
  "/nodes",
  "/audit",
];
const [TABS, LOADS, WINDOW_MS] = [50, 7, 60000];

/** Of the control processes and ingresses of all nodes. */
const serverMs = () =>
  nodes
    .flatMap((it) => it.pids.slice(2, 4))
    .reduce((sum, pid) => {
      const fields = readFileSync(`/proc/${pid}/stat`, "utf8").replace(/.*\) /, "").split(" ");
      return sum + 10 * (Number(fields[11]) + Number(fields[12]));
    }, 0);

async function share() {
  const before = serverMs();
  await setTimeout(WINDOW_MS);
  return (serverMs() - before) / WINDOW_MS;
}

/** @param {string} path */
async function measure(path) {
  const devtools = await admin.context().newCDPSession(admin);
  let bytes = 0;
  devtools.on("Network.loadingFinished", (it) => (bytes += it.encodedDataLength));
  await devtools.send("Network.enable");
  await devtools.send("Performance.enable", { timeDomain: "threadTicks" });
  /** Returns the CPU time of the page so far. @param {() => Promise<unknown>} show */
  async function drawn(show) {
    // The page asks for events when it is drawn. Waiting for an element would add to its CPU time.
    await Promise.all([admin.waitForResponse(/Events\/Watch/), show()]);
    await run("new Promise((it) => requestAnimationFrame(() => setTimeout(it)))");
    const { metrics } = await devtools.send("Performance.getMetrics");
    return 1000 * (metrics.find((it) => it.name === "TaskDuration")?.value ?? NaN);
  }
  /** @param {string} expression */
  const run = (expression) => devtools.send("Runtime.evaluate", { expression, awaitPromise: true });
  /** @param {string} to */
  const follow = (to) => drawn(() => run(`import("/pages/view.js").then((it) => it.navigate("${to}"))`));
  /** @param {() => Promise<number>} sample */
  async function median(sample) {
    const times = [];
    while (times.length < LOADS) times.push(await sample());
    return Math.round(times.sort((a, b) => a - b)[LOADS >> 1]);
  }

  const [before, began] = [serverMs(), Date.now()];
  const first = await median(async () => {
    await devtools.send("Network.clearBrowserCache");
    return drawn(() => admin.goto(new URL(path, admin.url()).href));
  });
  const servers = Math.round((serverMs() - before - idle * (Date.now() - began)) / LOADS);
  const KB = Math.round(bytes / LOADS / 1000);
  const link = await median(async () => {
    const start = await follow("/account");
    return (await follow(path)) - start;
  });
  await devtools.detach();
  return { path, KB, "servers ms": servers, "browser ms, first load": first, "browser ms, by a link": link };
}

// Through a follower, which costs more.
await preferLeader();
nodes.reverse();
const admin = await open(balanced(await fleet("dashboard")));
await sees(admin, "3000 of 3000");
await admin.getByText("Deploying").first().waitFor({ state: "detached" });
await visit(admin, "/account");
const idle = await share();
const rows = [];
for (const path of PATHS) rows.push(await measure(path));
console.table(rows);
await admin.close();

for (let number = 0; number < TABS; number++) {
  const { link } = await json(`user invite user${number} --role developer --scope ${number % 2 ? "*" : "app7"}`);
  const tab = await open(balanced(link).replace("/#", `${PATHS[number % 5]}#`));
  await press(tab, "Accept the invitation");
  await tab.locator(".account").waitFor();
}
const busy = await share();
console.log(
  `share of a core: ${(100 * idle).toFixed(1)} % without tabs, ${(100 * busy).toFixed(1)} % with ${TABS} visible tabs`,
);
await browser.close();
