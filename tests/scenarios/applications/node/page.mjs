// node page.mjs PORT PART [FOLDER]: uses the page of a node in Chromium, with the keys of dashboard.py. A failed
// assertion exits with 1. A part prints "kill" when a node is to be killed. Screenshots are stored in FOLDER.
/* global document, getSelection, innerHeight, innerWidth, window */
import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { chromium } from "playwright-core";

const [port, part, folder] = process.argv.slice(2);
const url = `http://127.0.0.1:${port}/`;
const MARKUP = "<img src=x onerror=alert(1)>";
const DESKTOP = { viewport: { width: 1280, height: 900 } }, PHONE = { viewport: { width: 360, height: 740 }, isMobile: true, hasTouch: true };
const browser = await chromium.launch({ executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium", args: ["--no-sandbox"] });

// `prepare` runs in the page before its scripts.
async function open(options, prepare) {
  const context = await browser.newContext(options);
  if (prepare) await context.addInitScript(prepare);
  const page = await context.newPage();
  page.setDefaultTimeout(120_000);
  page.on("request", request => assert.ok(request.url().startsWith(url) || request.url().startsWith("data:"), request.url()));
  page.on("pageerror", error => { console.error(error); process.exit(1); });
  page.on("dialog", dialog => dialog.accept());
  await page.goto(url);
  return page;
}

const shoot = async (page, name) => folder && page.screenshot({ path: `${folder}/${name}.png`, fullPage: true });
const click = (place, name) => place.getByRole("button", { name, exact: true }).click();

const nodeRows = page => page.locator("#nodes tbody tr");

// The texts of a column in the table of nodes.
async function column(page, title) {
  const at = (await page.locator("#nodes th").allTextContents()).indexOf(title);
  return page.locator(`#nodes tbody td:nth-child(${at + 1})`).allTextContents();
}

const sum = texts => texts.reduce((all, text) => all + parseInt(text.replaceAll(",", "")), 0);

// Repeats assertions until they hold.
async function eventually(check) {
  for (const end = Date.now() + 120_000; ; await new Promise(resolve => setTimeout(resolve, 100))) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > end) throw error;
    }
  }
}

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
  await page.getByText("key: 200,000 keys").waitFor();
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
  await nodeRows(page).getByText(/MiB of 1 MiB/).waitFor();
  await shoot(page, "search");
}

// Each chart fills its box, so that its right end, the latest second, is visible.
async function checkCharts(page) {
  await page.locator("#charts canvas").first().waitFor();
  const gaps = await page.locator("#charts > div").evaluateAll(boxes => boxes.map(it => it.clientWidth - it.querySelector("canvas").clientWidth));
  assert.deepEqual(gaps, Array(6).fill(32));
}

async function cluster() {
  const page = await open(DESKTOP);
  await page.getByText("Healthy: any one node may fail").waitFor();
  await page.locator("#totals").getByText(/^3 nodes/).waitFor();
  const addresses = await column(page, "address");
  assert.equal(addresses.length, 3);
  assert.deepEqual((await page.locator("#lines span").allTextContents()).sort(), addresses.sort());
  await page.getByRole("heading", { name: "Latency, p99" }).waitFor();
  for (const [title, form] of Object.entries({ memory: /iB of /, "free disk": /iB$/, version: /^\d+\.\d+/, leads: /^[01] of 1$/ })) {
    await eventually(async () => (await column(page, title)).forEach(text => assert.match(text, form)));
  }
  await page.locator("#jobs").getByRole("row", { name: /count-\w+ running .*2\/3/ }).waitFor();
  await page.locator("#workers").getByRole("row", { name: /count .* 1 of 2/ }).waitFor();
  await openKey(page, "events");
  await checkCharts(page);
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
  await page.getByText(/Degraded: .* has been down for \d+ s; one more failure stops writes/).waitFor();
  await page.emulateMedia({ colorScheme: "dark" });
  await eventually(() => checkCharts(page));
  await nodeRows(page).first().getByText("not reachable").waitFor();
  await shoot(page, "dark");
}

async function move() {
  for (const [name, options] of Object.entries({ desktop: DESKTOP, phone: PHONE })) {
    const page = await open(options);
    await page.locator("#ranges").getByRole("row", { name: /"cache:" spread 2,000 .*\d+ % moving/ }).waitFor();
    for (const id of ["#ranges", "#prefixes", "#crossings"]) await page.locator(id).getByText(MARKUP).waitFor();
    await page.locator("#crossings").getByText("mset").waitFor();
    assert.equal(await page.locator("#nodes meter").count(), 3);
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

// Playwright answers the challenge that would open the dialog of the browser.
async function login() {
  const as = (username, password) => ({ ...DESKTOP, httpCredentials: { username, password } });
  const page = await open(as("admin", "pässword"));
  await page.locator("#totals").getByText(/ · 1 key · /).waitFor();
  assert.equal(await replyTo(page, "ACL WHOAMI"), "admin");
  await openKey(page, "greeting");
  await page.getByLabel("allow changes").check();
  assert.equal(await replyTo(page, "SET greeting changed"), "OK");
  const linked = await (await browser.newContext(DESKTOP)).newPage();
  await linked.goto(url.replace("//", `//admin:${encodeURIComponent("pässword")}@`));
  assert.equal(await replyTo(linked, "ACL WHOAMI"), "admin");
  const stranger = await (await browser.newContext(as("admin", "wrong"))).newPage();
  assert.equal((await stranger.goto(url)).status(), 401);
  const monitor = await open(as("monitor", "monitor-password"));
  await monitor.locator("#totals").getByText(/ · 1 key · /).waitFor();
  for (const id of ["#slow", "#clients", "#log", "#jobs", "#indexes", "#list-error"]) await monitor.locator(id).getByText("NOPERM").waitFor();
  // The page goes on without these parts.
  assert.equal(await replyTo(page, "BACKUP STORED AGE 0"), "OK");
  await monitor.locator("#events").getByText("a backup was stored").waitFor();
  const denials = async () => /acl_access_denied_cmd:(\d+)/.exec(await replyTo(page, "INFO STATS"))[1];
  const age = async () => Number(/begun (\d+) s ago/.exec(await monitor.locator("#backups").textContent())[1]);
  const before = await denials(), since = await age();
  await eventually(async () => assert.ok(await age() >= since + 4));
  assert.equal(await denials(), before, "the page repeats denied commands");
  await shoot(monitor, "monitor");
}

async function counts() {
  const page = await open(DESKTOP), folder = text => page.locator("#keys summary").getByText(text).first();
  await page.locator("#total").getByText(/^of at least 25\d,\d\d\d keys$/).waitFor();
  await folder(/^user: at least [\d,]+ keys$/).waitFor();
  await click(page, "Count all");
  await page.getByText("of 300,003 keys").waitFor();
  await folder(`${MARKUP}: 3 keys`).waitFor();
  await folder("user: 300,000 keys").click();
  await folder("new: 100,000 keys").waitFor();
  await folder("old: 200,000 keys").waitFor();
  assert.ok(await page.getByRole("button", { name: "Count all" }).isHidden());
  await folder(MARKUP).click();
  await shoot(page, "counts");
  await page.locator("#keys > li").first().getByRole("button", { name: "list only this prefix" }).click();
  await page.locator("#count").getByText("3 keys", { exact: true }).waitFor();
  assert.equal(await page.locator("img").count(), 0, "a key has become markup");
}

async function spread() {
  const page = await open(DESKTOP), events = page.locator("#events");
  await page.locator("#totals").getByText(/^5 nodes · 2,370 keys · /).waitFor();
  await eventually(async () => {
    const leads = await column(page, "leads");
    assert.deepEqual([sum(leads), sum(leads.map(it => it.split(" of ")[1]))], [16, 48]);
    assert.equal(sum(await column(page, "keys")), 3 * 2370);
    assert.deepEqual((await column(page, "clients")).slice(1), ["0", "0", "0", "0"]);
    assert.deepEqual((await page.locator("#database option").allTextContents()).slice(0, 4), ["db 0 (2,300)", "db 1", "db 2", "db 3 (70)"]);
  });
  for (const text of ["cache: 2,000 keys", "main: 300 keys", "of 2,300 keys"]) await page.getByText(text).waitFor();
  for (const text of ["has joined the cluster", "a move of keys has ended", "become the leader of", "a backup was stored"]) await events.getByText(text).first().waitFor();
  await page.locator("#backups").getByText("begun 8 h ago: too old").waitFor();
  await page.locator("#backups").getByText("if none is younger than 7 h").waitFor();
  await nodeRows(page).getByText("<img src_x").waitFor();
  assert.equal(await page.locator("img").count(), 0, "a zone has become markup");
  await shoot(page, "spread");
  console.log("kill");
  await events.locator(".level2").getByText("has been down").first().waitFor();
  await page.locator("#totals").getByText(/^5 nodes, 1 not reachable · 2,370 keys · /).waitFor();
  await shoot(page, "spread-down");
}

// In the page: turns the report of a standalone node into that of 50 nodes, of which 7 is down and 20 is nearly full.
function asFiftyNodes() {
  const markup = "<img src onerror>";
  // A field replaces an earlier one with its name.
  const member = (line, id) => line.replace("node0", `node${id}`) + Object.entries({
    address: `marline-${id}.marline.prod.svc:8001`, is_this_node: Number(id === 1), is_reachable: Number(id !== 7), commands: id * 1000,
    zone: id === 3 ? markup : `eu-west-1${"abc"[id % 3]}`, replicas: 3, keys: 6e6, led_shards: 1, led_keys: 2e6,
    used_memory: id === 20 ? 16e9 : 9e9 + id * 4e7, memory_limit: 2 ** 34, disk_free: 8e10,
  }).map(([name, value]) => `,${name}=${value}`).join("");
  const finding = (at, level, kind, node, text) =>
    [`marline_finding${at}:level=${level},kind=${kind},node=${node}`, `marline_finding${at}_text:${text}`, `marline_finding${at}_fix:${markup}`];
  const ids = Array.from({ length: 50 }, (_, at) => at + 1);
  const lines = line => [
    ...ids.map(id => member(line, id)), "marline_cluster_shards:50", "marline_verdict:Degraded: marline-7 is down",
    ...finding(1, 2, "unreachable", 7, "marline-7 is down"), ...finding(2, 1, "memory", 20, "marline-20 uses 93 % of its memory"),
    ...ids.slice(40).flatMap((id, at) => finding(at + 3, 0, "idle", id, `marline-${id} is idle`)),
  ];
  const parse = JSON.parse;
  window.JSON.parse = (...all) => {
    const replies = parse(...all);
    if (replies[0]?.includes?.("marline_verdict")) replies[0] = replies[0].replace(/^node0:.*/m, line => lines(line).join("\r\n"));
    return replies;
  };
}

async function fifty() {
  const page = await open(DESKTOP, asFiftyNodes), first = async count => (await column(page, "address")).slice(0, count).map(it => it.split(".")[0]);
  await page.locator("#totals").getByText("50 nodes, 1 not reachable · 98,000,000 keys in 49 of 50 shards · 1,268,000 commands").waitFor();
  assert.deepEqual(await first(4), ["marline-7", "marline-20", "marline-1", "marline-2"]);
  assert.equal(await page.locator("#findings li").count(), 2);
  await page.getByText("10 further findings").waitFor();
  assert.deepEqual((await page.locator("#lines span").allTextContents()).slice(1), ["highest of all nodes", "median"]);
  assert.ok((await page.locator("#events").boundingBox()).y < DESKTOP.viewport.height, "the nodes fill the screen");
  assert.ok(await page.locator("#nodes").evaluate(it => it.scrollWidth <= it.clientWidth), "a column is cut off");
  await shoot(page, "fifty");
  await click(page, "commands/s");
  assert.deepEqual(await first(2), ["marline-50", "marline-49"]);
  await page.getByLabel("filter of nodes").fill("west-1B");
  assert.equal(await nodeRows(page).count(), 17);
  await page.getByLabel("filter of nodes").fill("<img");
  assert.deepEqual(await first(50), ["marline-3"]);
  assert.equal(await page.locator("img").count(), 0, "a text has become markup");
  const phone = await open({ ...PHONE, colorScheme: "dark" }, asFiftyNodes);
  await nodeRows(phone).nth(49).waitFor();
  assert.ok(await phone.evaluate(() => document.documentElement.scrollWidth <= 360), "the page is wider than a phone");
  await shoot(phone, "fifty-phone");
}

async function editDocuments(page) {
  const editor = page.locator("#editor"), text = editor.getByLabel("document"), error = page.locator("#key-error");
  const change = async name => {
    const heading = await editor.locator("h3").elementHandle();
    await click(editor, name);
    await heading.waitForElementState("hidden");
  };
  await openKey(page, "a/../?%\\xff");
  const old = await text.inputValue();
  assert.ok(old.startsWith('{\n  "9": 18446744073709551615,\n  "1": 2.0,'), old);
  assert.ok(await editor.getByRole("button", { name: "Save" }).isDisabled());
  await page.getByLabel("allow changes").check();
  await text.fill(old.replace("2.0", "two"));
  await click(editor, "Save");
  await error.getByText("line 3").waitFor();
  await text.fill(old.replace("new", "paid"));
  await change("Save");
  await click(page, "New key");
  await editor.getByLabel("type of the new key").selectOption("json");
  await editor.getByLabel("key", { exact: true }).fill("made");
  await text.fill("[1]");
  await change("Create");
  assert.equal(await replyTo(page, "JSON.ARRAPPEND made . 2"), "2");
  await text.fill("[3]");
  await click(editor, "Save");
  await error.getByText("The key has changed").waitFor();
  assert.equal(await text.inputValue(), "[3]");
  await change("Reload");
  await change("Save");
  await openKey(page, "..");
  assert.equal(await text.inputValue(), "7");
  await openKey(page, "large");
  await change('$["long"]');
  await editor.getByText("too much to show").waitFor();
  const array = String.raw`$["a \"\\ b"]`;
  for (const name of ["Back", array, "Next page"]) await change(name);
  await shoot(page, "large-document");
  await change(`${array}[149]`);
  await editor.getByText('"n": 149').waitFor();
  await editor.getByLabel("path").fill("$.*[1,2].n");
  await change("Show");
  assert.deepEqual(JSON.parse(await editor.locator("pre").textContent()), [1, 2]);
}

async function documents() {
  const page = await open(DESKTOP), indexes = page.locator("#indexes"), matches = page.locator("#matches");
  const query = async text => {
    await page.getByLabel("query").fill(text);
    await click(page, "Search");
  };
  await indexes.getByText("none").waitFor();
  await page.locator("#database").selectOption("2");
  await page.locator("#count").getByText("19 keys").waitFor();
  await page.locator("#type").selectOption({ label: "json" });
  await editDocuments(page);
  await page.getByRole("link", { name: "Indexes" }).click();
  await indexes.getByText("1, such as item:bad").waitFor();
  assert.deepEqual((await indexes.locator("td").allTextContents()).slice(0, 5), [MARKUP, "JSON item:*", "name TEXT, price NUMERIC", "15", "ready"]);
  await query("@price:[1");
  await page.locator("#query-error").getByText("offset").waitFor();
  await query("tea @price:[13 +inf]");
  await click(matches, "Next page");
  await matches.getByText("11 to 12 of 12 documents").waitFor();
  assert.deepEqual(await matches.locator("tr:last-child td").allTextContents(), ["item:24", `tea ${MARKUP}`, "24"]);
  assert.deepEqual(await matches.locator("td :not(button)").allTextContents(), ["tea", "tea"]);
  await click(matches, "item:24");
  assert.match(await page.getByLabel("document").inputValue(), /"price": 24/);
  // A real build ends too soon for the page.
  await page.route("**/v1/commands*", async route => {
    const response = await route.fetch();
    const building = '"indexing",1],["percent_indexed",0.42';
    const body = (await response.text()).replace(/"indexing",0\],\["percent_indexed",[\d.]+/, building);
    await route.fulfill({ response, body });
  });
  await indexes.getByText("42 %").waitFor();
  await shoot(page, "documents");
  await page.unrouteAll({ behavior: "ignoreErrors" });
  assert.equal(await page.locator("img").count(), 0, "a text has become markup");
  await page.setViewportSize(PHONE.viewport);
  await eventually(async () => assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), "the page is wider than a phone"));
}

async function sketches() {
  const page = await open(DESKTOP), editor = page.locator("#editor");
  const row = (...cells) => editor.getByRole("row", { name: cells.join(" "), exact: true }).waitFor();
  const lookUp = async (text, answer) => {
    await editor.getByLabel(/^(item|value)$/).fill(text);
    await click(editor, "Look up");
    await editor.locator("output").getByText(answer, { exact: true }).waitFor();
  };
  await checkCharts(page);
  await openKey(page, "bloom");
  await editor.getByText(/^bloom · .* in memory · expires in/).waitFor();
  await row("capacity", "10,000");
  await row("number of items inserted", "2");
  await lookUp(MARKUP, "probably added");
  await lookUp("absent", "not added");
  await openKey(page, "cuckoo");
  await row("number of items inserted", "1");
  await lookUp("a b", "probably in the filter");
  await openKey(page, "cms");
  await row("count", "1,234");
  await lookUp(MARKUP, "counted at most 1,234 times");
  await openKey(page, "topk");
  await row(MARKUP, "70");
  await row("\\xff", "5");
  await lookUp("absent", "not among the top items");
  await shoot(page, "topk");
  await openKey(page, "many");
  await editor.getByText("the first 100 of 150 items").waitFor();
  await openKey(page, "tdigest");
  await row("minimum", "0.00025");
  await row("maximum", "3,000");
  await lookUp("5000", "about 100 % of the observations are lower");
  await shoot(page, "tdigest");
  await editor.getByLabel("value").fill("high");
  await click(editor, "Look up");
  await page.locator("#key-error").getByText("error parsing").waitFor();
  await openKey(page, "empty");
  await row("observations", "0");
  await lookUp("1", "there are no observations");
  await aggregations(page);
  assert.equal(await page.locator("img").count(), 0, "a text has become markup");
}

async function aggregations(page) {
  const cells = reply => reply.locator("th, td").allTextContents();
  const grouped = await type(page, `ft.aggregate sales * GROUPBY 1 @city REDUCE SUM 1 @amount AS "${MARKUP}" SORTBY 2 @city ASC`);
  assert.deepEqual(await cells(grouped), ["city", MARKUP, MARKUP, "5", "oslo", "42"]);
  const sparse = await type(page, "FT.AGGREGATE sales * LOAD 2 @amount @note SORTBY 2 @amount ASC");
  assert.deepEqual(await cells(sparse), ["amount", "note", "5", "NULL", "12", "\\xff", "30", "NULL"]);
  const first = await type(page, "FT.AGGREGATE sales * SORTBY 2 @amount ASC WITHCURSOR COUNT 2");
  assert.deepEqual(await cells(first), ["amount", "5", "12"]);
  const [, cursor] = /cursor (\d+)/.exec(await first.textContent());
  await page.getByLabel("allow changes").check();
  assert.deepEqual(await cells(await type(page, `FT.CURSOR READ sales ${cursor}`)), ["amount", "30"]);
  await (await type(page, "FT.AGGREGATE sales @city:{none}")).getByText("0 rows").waitFor();
  assert.match(await replyTo(page, "FT.AGGREGATE missing *"), /^\(error\)/);
  await shoot(page, "aggregations");
}

async function failover() {
  const page = await open(DESKTOP);
  // The node compares its view with that of the previous second, which must have the leader.
  const seconds = async () => (await replyTo(page, "INFO HISTORY")).split("\n").length, before = await seconds();
  await eventually(async () => assert.ok(await seconds() > before + 1));
  console.log("kill");
  await page.locator("#events .level1").getByText(/^failover: \S+ has taken over as the leader from \S+, which stopped answering$/).waitFor();
  await page.locator("#prefixes").getByText("keep: it takes little memory").waitFor();
  await shoot(page, "failover");
}

async function cold() {
  const page = await open(DESKTOP);
  await eventually(async () => assert.match((await column(page, "memory"))[0] ?? "", /iB of .*, and [\d.]+ MiB on disk$/));
  for (const name of ["string", "hash"]) {
    await page.getByLabel("key, prefix or pattern").fill(name);
    await click(page, "List");
    await page.locator("#count").getByText("1 key", { exact: true }).waitFor();
    await page.locator("#keys").getByTitle(name).getByText("1 MiB").waitFor();
    await openKey(page, name);
    await page.locator("#editor").getByText(/ \d+ B in memory · 1 MiB on disk/).waitFor();
  }
}

// The reply to a command of another client.
async function call(...command) {
  const response = await fetch(`${url}v1/commands`, { method: "POST", body: JSON.stringify([command]) });
  return (await response.json())[0];
}

async function largest() {
  const page = await open(DESKTOP);
  await click(page, "Largest");
  await page.locator("#count").getByText("the largest of").waitFor();
}

// The editor of a page on which changes are allowed.
async function openEditor() {
  const page = await open(DESKTOP);
  const editor = page.locator("#editor");
  await page.getByLabel("allow changes").check();
  return {
    page,
    editor,
    field: name => editor.getByLabel(name, { exact: true }),
    row: text => editor.getByRole("row").filter({ has: page.getByRole("cell", { name: text, exact: true }) }),
    // Opens a key, or waits until an action has shown it again.
    async shown(action) {
      const first = await editor.locator("> *").first().elementHandle();
      await action();
      await first.waitForElementState("hidden");
    },
  };
}

async function conflicts() {
  const { page, editor, field, row, shown } = await openEditor();
  const begin = async (...command) => {
    await call("DEL", "k");
    await call(...command);
    await page.getByLabel("key, prefix or pattern").fill("k");
    await shown(() => click(page, "Open"));
  };
  const refused = async (name, problem, place = editor) => {
    const before = await call("DUMP", "k");
    await click(place, name);
    await page.locator("#key-error").getByText(problem).waitFor();
    assert.deepEqual(await call("DUMP", "k"), before);
  };
  // The command that creates a key, the row to edit, and the write of another client to that row.
  const kinds = [
    [["SET", "k", "old"], null, ["SET", "k", "newer"]],
    [["JSON.SET", "k", "$", "1"], null, ["JSON.SET", "k", "$", "2"]],
    [["HSET", "k", "a", "old", "b", "2"], "a", ["HSET", "k", "a", "newer"]],
    [["RPUSH", "k", "a", "b"], "a", ["LPOP", "k"]],
    [["SADD", "k", "a", "b"], "a", ["SREM", "k", "a"]],
    [["ZADD", "k", 0.1, "a", 2, "b"], "a", ["ZINCRBY", "k", 1, "a"]],
  ];
  for (const [create, name, write] of kinds) {
    for (const others of [[write], [["PEXPIREAT", "k", 1]], [["DEL", "k"], ["XADD", "k", "*", "f", "v"]]]) {
      await begin(...create);
      if (name) await click(row(name), "Edit");
      for (const command of others) await call(...command);
      await refused("Save", /has changed or expired|WRONGTYPE/);
      if (name) await refused("Remove", "has changed or expired", row(name));
    }
  }
  for (const [create] of [...kinds.slice(2), [["XADD", "k", "*", "f", "v"]]]) {
    await begin(...create);
    await call("PEXPIREAT", "k", 1);
    await refused("Add", "has changed or expired");
  }
  for (const [create] of [kinds[2], kinds[4], kinds[5]]) {
    await begin(...create);
    await editor.locator("textarea").first().fill("b");
    await refused("Add", "An element with this name exists");
    await click(row("a"), "Edit");
    await editor.locator("textarea").first().fill("b");
    await refused("Save", "An element with this name exists");
  }
  await begin("HSETEX", "k", "PXAT", 4e12, "FIELDS", 1, "a", "old");
  for (const [name, next] of [["a", "a"], ["a", "renamed"]]) {
    await click(row(name), "Edit");
    await field("field").fill(next);
    await field("value").fill(`of ${next}`);
    await shown(() => click(editor, "Save"));
    assert.deepEqual(await call("HGETALL", "k"), { [next]: `of ${next}` });
    assert.deepEqual(await call("HPEXPIRETIME", "k", "FIELDS", 1, next), [4e12]);
  }
  await click(page, "New key");
  await field("key").fill("k");
  await refused("Create", "A key with this name exists");
}

async function doubleClicks() {
  const { page, editor, field, shown } = await openEditor();
  const button = name => editor.getByRole("button", { name, exact: true }).first();
  await openKey(page, "list");
  // Both clicks precede the reply.
  await field("element").fill("d");
  await shown(() => button("Add").evaluate(it => {
    it.click();
    it.click();
  }));
  // The second click follows the reply, and hits the next row.
  await button("Remove").hover();
  for (const clickCount of [1, 2]) {
    await page.mouse.down({ clickCount });
    await page.mouse.up({ clickCount });
    await editor.getByText("length 3").waitFor();
  }
  await shown(() => click(editor, "Reload"));
  assert.deepEqual(await call("LRANGE", "list", 0, -1), ["b", "c", "d"]);
}

async function values() {
  const { page, editor, field, shown } = await openEditor();
  assert.equal(await replyTo(page, "HGETALL failure"), "error: none");
  assert.equal(await replyTo(page, "HGETALL encoded"), "base64: QQ==");
  assert.equal(await replyTo(page, "HGETALL ordered"), "9: a\n1: b\nmap: c\n\\xff: é\\xff");
  await openKey(page, "stream");
  await click(editor, "Show all");
  await editor.getByRole("cell", { name: `text: ${"x".repeat(400)} end`, exact: true }).waitFor();
  await openKey(page, "accents");
  assert.equal(await field("value").inputValue(), String.raw`Zoë\x0d\x0a€ 😀\xc2\x85`);
  await shown(() => click(editor, "Save"));
  assert.equal(await call("GET", "accents"), "Zoë\r\n€ 😀\u0085");
}

async function queries() {
  const page = await open(DESKTOP);
  const matches = page.locator("#matches");
  const query = async text => {
    await page.getByLabel("query").fill(text);
    await click(page, "Search");
  };
  await query("needle");
  await matches.getByText("1 to 1 of 1 document").waitFor();
  assert.deepEqual(await matches.locator("th").allTextContents(), ["key", "plot", "a", "b", "c", "d", "e"]);
  assert.match(await matches.locator("td:has(mark)").textContent(), /^…[hay ]{60}needle <img/);
  for (const [typed, right] of [
    ["@year:1999", "@year:[1999 1999]"],
    ["@year:1990-2000", "@year:[1990 2000]"],
    ["@year:>=1999", "@year>=1999"],
    ["@genre:{sci-fi}", String.raw`@genre:{sci\-fi}`],
    ["@genre:{web2.0}", String.raw`@genre:{web2\.0}`],
    ["@genre:sci-fi @plot:{needle}", String.raw`@genre:{sci\-fi} @plot:(needle)`],
  ]) {
    await query(typed);
    await click(matches, right);
    await matches.getByText("1 to 1 of 1 document").waitFor();
    assert.equal(await matches.locator("th").nth(1).textContent(), /\w+/.exec(typed)[0]);
  }
  assert.equal(await page.locator("img").count(), 0, "a text has become markup");
}

async function handling() {
  const page = await open(DESKTOP);
  const output = page.locator("#output");
  await page.getByLabel("allow changes").check();
  for (let count = 0; count < 7; count++) {
    await page.getByLabel("command", { exact: true }).fill("BLPOP nothing 0");
    await click(page, "Run");
  }
  assert.equal(await output.getByText("Not sent").count(), 5);
  await openKey(page, "key0");
  for (const left of [1, 0]) {
    await output.getByRole("button", { name: "Cancel" }).first().click();
    await eventually(async () => assert.match(await call("INFO", "CLIENTS"), new RegExp(`blocked_clients:${left}`)));
  }
  assert.equal(await replyTo(page, "PING"), "PONG");
  for (const id of ["#verdict", "#note", "#totals", "#nodes td", "#clients", "#slow", "#log", "#jobs"]) {
    const select = it => {
      getSelection().selectAllChildren(it);
      return String(getSelection());
    };
    const selected = await page.locator(id).first().evaluate(select);
    await page.waitForTimeout(2200);
    assert.ok(selected, id);
    assert.equal(await page.evaluate(() => String(getSelection())), selected, id);
  }
  const phone = await open(PHONE);
  await phone.locator("#keys").getByTitle("key0", { exact: true }).waitFor();
  await phone.locator("#keys").evaluate(it => it.scrollIntoView({ block: "end" }));
  await openKey(phone, "key0");
  const isOnScreen = it => it.getBoundingClientRect().top > 0 && it.getBoundingClientRect().bottom < innerHeight;
  assert.ok(await phone.locator("#editor textarea").evaluate(isOnScreen), "the value is off the screen");
}

const PARTS = {
  cluster, cold, conflicts, counts, documents, doubleClicks, failover, fifty, handling, keys, largest, login, move,
  queries, search, sketches, spread, sql, values,
};

try {
  await PARTS[part]();
} finally {
  await browser.close();
}
