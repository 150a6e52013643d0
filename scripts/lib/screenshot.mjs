// node screenshot.mjs URL FILE, for scripts/screenshot: opens the page of a node in Chromium, and prints a line. When
// stdin ends, stores a picture of the page down to its charts. The charts have the other nodes only while it is open.
import { createRequire } from "node:module";
import { text } from "node:stream/consumers";

const { chromium } = createRequire(new URL("../../tests/scenarios/applications/node/", import.meta.url))("playwright-core");
const [url, path] = process.argv.slice(2);
const WIDTH = 1200, MARGIN = 14;

const browser = await chromium.launch({ executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium", args: ["--no-sandbox"] });
try {
  const page = await browser.newPage({ viewport: { width: WIDTH, height: 1200 } });
  await page.goto(url);
  await page.locator("#charts canvas").first().waitFor();
  console.log("open");
  await text(process.stdin);
  await page.locator("#events").getByText("failover:").first().waitFor();
  const { y, height } = await page.locator("#charts > div").first().boundingBox();
  await page.screenshot({ path, clip: { x: 0, y: 0, width: WIDTH, height: y + height + MARGIN } });
} finally {
  await browser.close();
}
