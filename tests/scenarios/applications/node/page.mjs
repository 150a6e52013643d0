// node page.mjs PORT PART [FOLDER]: uses the page of a node in Chromium, with the keys of dashboard.py. A failed
// assertion exits with 1. The part "cluster" prints "kill" when a node is to be killed. Screenshots are stored in FOLDER.
/* global document, innerWidth */
import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { chromium } from "playwright-core";

const [port, part, folder] = process.argv.slice(2);
const url = `http://127.0.0.1:${port}/`;
const MARKUP = "<img src=x onerror=alert(1)>";
const DESKTOP = { viewport: { width: 1280, height: 900 } }, PHONE = { viewport: { width: 360, height: 740 }, isMobile: true, hasTouch: true };
const browser = await chromium.launch({ executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium", args: ["--no-sandbox"] });

async function open(options) {
  const context = await browser.newContext(options);
  const page = await context.newPage();
  page.setDefaultTimeout(30_000);
  page.on("request", request => assert.ok(request.url().startsWith(url) || request.url().startsWith("data:"), request.url()));
  page.on("pageerror", error => { console.error(error); process.exit(1); });
  page.on("dialog", dialog => dialog.accept());
  await page.goto(url);
  return page;
}

const shoot = async (page, name) => folder && page.screenshot({ path: `${folder}/${name}.png`, fullPage: true });
const click = (place, name) => place.getByRole("button", { name, exact: true }).click();

async function openKey(page, name) {
  await page.locator("#keys").getByTitle(name, { exact: true }).click();
  await page.locator("#editor").getByRole("heading", { name, exact: true }).waitFor();
}

// Returns the element with the reply.
async function type(page, line) {
  await page.getByLabel("command", { exact: true }).fill(line);
  await click(page, "Run");
  const reply = page.locator("#output > div:first-child > :nth-child(2)");
  await reply.waitFor();
  return reply;
}

const replyTo = async (page, line) => (await type(page, line)).textContent();

async function editTypes(page) {
  const editor = page.locator("#editor"), field = name => editor.getByLabel(name, { exact: true });
  const row = text => editor.getByRole("row").filter({ has: page.getByRole("cell", { name: text, exact: true }) });
  // Waits until the editor shows the key again.
  const change = async (name, place = editor) => {
    const heading = await editor.locator("h3").first().elementHandle();
    await click(place, name);
    await heading.waitForElementState("hidden");
  };
  await openKey(page, "text");
  await editor.getByText(/^string · length 5 · \d+ B in memory · expires in 8\d min$/).waitFor();
  await field("value").fill("changed <b>");
  await change("Save");
  assert.ok(Number(await field("TTL in seconds").inputValue()) > 4000, "saving keeps the TTL");
  await field("TTL in seconds").fill("");
  await change("Set TTL");
  await click(editor, "Rename");
  await field("key").fill("renamed");
  await change("Rename");
  await openKey(page, "bin\\xff");
  assert.equal(await field("value").inputValue(), String.raw`\x00\xff\x0d\x0a\\x41`);
  await field("value").fill(String.raw`\x00\xff\x0d\x0a\\x41\x80`);
  await change("Save");
  await openKey(page, "lines");
  await change("Save");
  await openKey(page, MARKUP);
  await change("Delete");
  await page.getByText("user: 2 keys").click();
  await openKey(page, "user:1");
  await click(row("\\xfe"), "Edit");
  await change("Save");
  await click(row("name"), "Edit");
  await field("field").fill("first name");
  await change("Save");
  await field("field").fill("city");
  await field("value").fill("Oslo");
  await change("Add");
  await shoot(page, "hash");
  await openKey(page, "user:tags");
  await change("Remove", row("red"));
  await click(row("green"), "Edit");
  await field("member").fill("blue");
  await change("Save");
  await openKey(page, "queue");
  await change("Next page");
  await change("Remove", row("120"));
  await click(row("120"), "Edit");
  await field("element").fill("edited");
  await change("Save");
  await openKey(page, "scores");
  await click(row("bob"), "Edit");
  await change("Save");
  await click(row("ann"), "Edit");
  await field("score").fill("many");
  await click(editor, "Save");
  await page.getByText("not a valid float").waitFor();
  await field("score").fill("7");
  await change("Save");
  await openKey(page, "events");
  assert.deepEqual((await row("billing").getByRole("cell").allTextContents()).slice(0, 4), ["billing", "3", "2", "2-0"]);
  await change("Remove", row("1-0"));
  assert.equal(await page.locator("img").count(), 0, "a value has become markup");
  await click(page, "New key");
  await field("type of the new key").selectOption("list");
  await field("key").fill("made");
  await field("element").fill("one");
  await change("Create");
}

async function keys() {
  const page = await open(DESKTOP);
  assert.match(await replyTo(page, "SET typed 1"), /may change something/);
  await click(page, "Largest");
  await page.locator("#keys li:first-child").getByText(/^29\d(\.\d)? KiB$/).waitFor();
  await openKey(page, "long");
  await page.getByText("read-only here").waitFor();
  assert.ok(await page.getByRole("button", { name: "Delete" }).isDisabled());
  await click(page, "List");
  await page.getByLabel("allow changes").check();
  await editTypes(page);
  assert.equal(await replyTo(page, "SELECT 1"), "OK");
  for (let shown; (shown = await page.locator("#count").textContent()) !== "700 keys";) {
    assert.match(shown, /so far/);
    await click(page, "More");
    await page.waitForFunction(old => document.getElementById("count").textContent !== old, shown);
  }
  assert.equal(await replyTo(page, String.raw`SET typed "a b\xff"`), "OK");
  assert.match(await replyTo(page, 'GET "a'), /unbalanced quotes/);
  for (const line of ["MULTI", "INCRBY n 9007199254740993", "GET typed"]) await type(page, line);
  assert.equal(await replyTo(page, "EXEC"), "1) 9007199254740993\n2) a b\\xff");
}

async function search() {
  const page = await open(DESKTOP), field = page.getByLabel("key, prefix or pattern");
  await page.getByText("so far").waitFor();
  let requests = 0;
  page.on("request", request => { requests += Boolean(request.postData()?.includes("needle")); });
  await field.fill("*needle*");
  await click(page, "List");
  await page.getByText("1 key", { exact: true }).waitFor();
  assert.ok(requests > 1 && requests < 30, `${requests} requests`);
  await field.fill("order[*]");
  await click(page, "Open");
  const expected = '{\n  "id": 12345678901234567890,\n  "tags": [\n    "a, \\"b\\": {",\n    {}\n  ]\n}';
  assert.equal(await page.locator("#editor .json").textContent(), expected);
  await page.locator("#findings").getByText(/out of memory and rejects writes – delete keys/).waitFor();
  await page.locator(".tile").getByText(/MiB of 1 MiB/).waitFor();
  await shoot(page, "search");
}

async function cluster() {
  const page = await open(DESKTOP);
  await page.getByText("Healthy: any one node may fail").waitFor();
  assert.equal(await page.locator(".tile").count(), 3);
  assert.deepEqual(await page.locator("#lines span").allTextContents(), ["Node 1", "Node 2", "Node 3"]);
  await page.getByRole("heading", { name: "Latency, p99" }).waitFor();
  for (const name of ["memory", "free disk space", "version", "replicas"]) await page.locator(".tile").getByText(name, { exact: true }).nth(2).waitFor();
  await page.locator("#jobs").getByRole("row", { name: /count-\w+ running .*2\/3/ }).waitFor();
  await page.locator("#workers").getByRole("row", { name: /count .* 1 of 2/ }).waitFor();
  await openKey(page, "events");
  const phone = await open({ ...PHONE, colorScheme: "dark" });
  await phone.locator("#workers").getByText("1 of 2").waitFor();
  await openKey(phone, "events");
  await phone.locator("#charts canvas").first().waitFor();
  assert.ok(await phone.evaluate(() => document.documentElement.scrollWidth <= 360 && innerWidth === 360), "the page is wider than a phone");
  await shoot(phone, "phone-dark");
  await phone.emulateMedia({ colorScheme: "light" });
  await shoot(phone, "phone-light");
  const plain = await open({ javaScriptEnabled: false });
  await plain.getByText("node3", { exact: true }).waitFor();
  await shoot(page, "light");
  console.log("kill");
  await page.getByText(/Degraded: node \d has been down for \d+ s; one more failure stops writes/).waitFor();
  await page.emulateMedia({ colorScheme: "dark" });
  await page.locator(".tile.down").waitFor();
  await shoot(page, "dark");
}

async function move() {
  for (const [name, options] of Object.entries({ desktop: DESKTOP, phone: PHONE })) {
    const page = await open(options);
    await page.locator("#ranges").getByRole("row", { name: /"cache:" spread 2,000 .*\d+ % moving/ }).waitFor();
    for (const id of ["#ranges", "#prefixes", "#crossings"]) await page.locator(id).getByText(MARKUP).waitFor();
    await page.locator("#crossings").getByText("mset").waitFor();
    assert.equal(await page.locator("#shares meter").count(), 3);
    assert.equal(await page.locator("#placement img").count(), 0);
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth) <= options.viewport.width, "the page is too wide");
    await shoot(page, `move-${name}`);
  }
}

async function sql() {
  const page = await open(DESKTOP);
  const reply = await type(page, `SQL SELECT key, 'it''s' AS "a b", NULL AS nothing FROM keys WHERE key = 'text'`);
  assert.deepEqual(await reply.locator("th, td").allTextContents(), ["key", "a b", "nothing", "text", "it's", "NULL"]);
  await shoot(page, "sql");
  const texts = await type(page, "SQL SELECT '=1+1' AS a, '02134' AS b, 5 AS c");
  const [download] = await Promise.all([page.waitForEvent("download"), click(texts, "Download for a spreadsheet")]);
  assert.equal(await readFile(await download.path(), "utf8"), `\ufeff"a","b","c"\n"=""=1+1""","=""02134""",5\n`);
}

try {
  await { keys, search, cluster, move, sql }[part]();
} finally {
  await browser.close();
}
