// Takes the picture in the README. Run it with the variables that `./dev demo --keep` prints.

import { fileURLToPath } from "node:url";
import { browser, open, sees } from "./browser.js";
import { fleet } from "./cluster.js";

const page = await open(await fleet("dashboard -a shop -e prod"));
await page.setViewportSize({ width: 1280, height: 860 });
await sees(page, "Services");
await page.screenshot({
  path: fileURLToPath(new URL("../../../docs/dashboard.png", import.meta.url)),
  caret: "initial",
});
await browser.close();
