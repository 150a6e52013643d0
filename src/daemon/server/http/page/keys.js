// The list of keys: a database, a tree by prefix, pages, and the largest keys.
import { $, SECOND, bytes, counted, duration, element, handler, isDenied, isPlain, label, number, run, scan, send, sleep, typeName } from "./common.js";
import { Census, SEPARATOR } from "./census.js";
import { closeKey, newKey, openKey } from "./editor.js";

const PAGE = 200, LARGEST = 20, SEARCHED = 2_000_000, DATABASES = 16, SIZES_INTERVAL = 30 * SECOND;
// Keys that a search examines to count its matches, unless the user asks for all; and those of one step.
const COUNTED = 250_000, COUNTED_STEP = 50_000;
// Keys whose types and sizes one request asks for. The node keeps all replies to a request in memory.
const DESCRIBED_STEP = 500;

export let database = 0;
// The keys of the current search by their JSON, and where it continues.
let found = new Map(), cursor = "0", options = [];
// The text of that search, and the numbers of its matches, including those that are not loaded.
let searched = "", census = new Census();
// Prefixes whose keys are shown.
const unfolded = new Set();

export async function selectDatabase(index) {
  try {
    if (index) await run([["SELECT", index]]);
    database = index;
  } finally {
    $("database").value = database;
  }
  closeKey();
  await handler("list-error", search)();
}

// Opens a key that another part of the page names.
export async function showKey(key, index) {
  if (index !== database) await selectDatabase(index);
  await openKey(key, index, update);
  $("editor").scrollIntoView();
}

// Adds the type, size and TTL of keys. Keys that the user may not read have none.
async function describe(keys) {
  const described = [];
  for (let from = 0; from < keys.length; from += DESCRIBED_STEP) {
    const step = keys.slice(from, from + DESCRIBED_STEP);
    const commands = step.flatMap(key => [["TYPE", key], ["MEMORY", "USAGE", key, "WITHCOLD"], ["TTL", key]]);
    const replies = await send(commands, database);
    step.forEach((key, at) => {
      const [type, size, ttl] = replies.slice(3 * at, 3 * at + 3).map(reply => reply?.error ? null : reply);
      if (type !== "none") described.push({ key, name: label(key), type, size, ttl });
    });
  }
  return described;
}

function keyItem({ key, name, type, size, ttl }, from = 0) {
  const facts = [ttl > 0 && `TTL ${duration(ttl)}`, size && bytes(size)].filter(Boolean).join(", ");
  const button = element("button", [element("span", typeName(type) ?? "?", "type"), element("span", name.slice(from) || name || '""', "name"), element("span", facts, "faint")]);
  button.title = name;
  button.onclick = handler("list-error", () => openKey(key, database, update));
  return element("li", button);
}

const globEscaped = text => text.replace(/[*?[\]\\]/g, "\\$&");
const sizeText = (count, isExact) => `${isExact ? "" : "at least "}${counted(count, "key")}`;

// The item for the keys of a folder that are not loaded. It lists the folder, unless that would drop a pattern.
function restItem(prefix, { key }, text) {
  if (searched.includes("*") || !isPlain(key) || searched === prefix) return element("li", text, "rest faint");
  const button = element("button", `${text}: list only this prefix`, "rest");
  button.onclick = handler("list-error", () => {
    $("prefix").value = prefix.includes("*") ? `${globEscaped(prefix)}*` : prefix;
    return search();
  });
  return element("li", button);
}

// The items for sorted keys whose names are equal up to `from`.
function tree(keys, from) {
  const groups = Map.groupBy(keys, ({ name }) => name.slice(0, name.indexOf(SEPARATOR, from) + 1));
  const leaves = groups.get("") ?? [];
  groups.delete("");
  const folders = [...groups].map(([prefix, keys]) => {
    const { count, isExact } = cursor === "0" ? { count: keys.length, isExact: true } : census.of(prefix, keys.length);
    if (count === 1) return keyItem(keys[0], from);
    const title = element("summary", [prefix.slice(from), element("span", ` ${sizeText(count, isExact)}`, "faint")]);
    const list = element("ul"), folder = element("details", [title, list]);
    const rest = count > keys.length ? [restItem(prefix, keys[0], `${number(keys.length)} of them loaded`)] : [];
    const fill = () => list.childElementCount || list.append(...rest, ...tree(keys, prefix.length));
    folder.open = unfolded.has(prefix) || searched.startsWith(prefix);
    if (folder.open) fill();
    folder.ontoggle = () => folder.open ? unfolded.add(prefix) && fill() : unfolded.delete(prefix);
    return element("li", folder);
  });
  return [...folders, ...leaves.map(key => keyItem(key, from))];
}

function show() {
  const order = new Intl.Collator("en", { numeric: true }), isLoaded = cursor === "0";
  const { count, isExact } = census.of("", found.size);
  $("keys").replaceChildren(...tree([...found.values()].sort((a, b) => order.compare(a.name, b.name)), 0));
  $("count").textContent = `${counted(found.size, "key")}${isLoaded ? "" : " so far"}`;
  $("total").textContent = isLoaded ? "" : `of ${sizeText(count, isExact)}`;
  $("more").hidden = isLoaded;
  $("count-all").hidden = isLoaded || census.isComplete || census.isRunning;
}

const add = described => described.forEach(it => found.set(JSON.stringify(it.key), it));

// Continues the count of the matches until it has examined `most` keys. It loads a key of each prefix that it finds
// on the first level, so that the tree has small folders too.
async function count(most) {
  const own = census, isCurrent = () => own === census && cursor !== "0";
  own.isRunning = true;
  try {
    for (let left = most; left > 0 && !own.isComplete && isCurrent(); left -= COUNTED_STEP) {
      const page = await scan(own.cursor, options, Infinity, database, COUNTED_STEP, COUNTED_STEP / 10);
      const firsts = await describe(own.add(page, searched.includes("*") ? 0 : searched.length));
      if (!isCurrent()) return;
      add(firsts);
      show();
    }
  } finally {
    own.isRunning = false;
    if (isCurrent()) $("count-all").hidden = own.isComplete;
  }
}

// A key was changed, created or deleted.
async function update(key) {
  const [described] = await describe([key]), before = found.size;
  if (described) add([described]);
  else found.delete(JSON.stringify(key));
  if (found.size !== before) {
    census = new Census();
    handler("list-error", () => Promise.all([count(COUNTED), showSizes()]))();
  }
  show();
}

// Returns false if another search has begun meanwhile.
async function more() {
  const keys = found, page = await scan(cursor, options, PAGE, database, SEARCHED);
  const described = await describe(page.keys);
  if (keys !== found) return false;
  add(described);
  cursor = page.cursor;
  show();
  return true;
}

function begin() {
  const type = $("type").value;
  [found, cursor, searched, census] = [new Map(), "0", $("prefix").value, new Census()];
  options = ["MATCH", searched.includes("*") ? searched : `${globEscaped(searched)}*`, ...type ? ["TYPE", type] : []];
  show();
  $("count").textContent = "";
}

async function search() {
  begin();
  if (await more()) await count(COUNTED);
}

async function largest() {
  begin();
  const keys = found, page = await scan("0", options, Infinity, database);
  const described = await describe(page.keys);
  if (keys !== found) return;
  add(described.sort((a, b) => b.size - a.size).slice(0, LARGEST));
  $("keys").replaceChildren(...[...found.values()].map(it => keyItem(it)));
  $("count").textContent = `the largest of ${page.cursor === "0" ? "" : "the first "}${number(page.keys.length)} keys`;
}

let maySeeSizes = true;

// Labels each database with its number of keys in the whole cluster. A database whose number is unknown has none.
async function showSizes() {
  const choices = [...$("database").options];
  if (!maySeeSizes || document.hidden) return;
  // Database 0 needs no SELECT, so it has its number also for a user who may use no other.
  const [first] = await send([["DBSIZE"]]);
  const others = first.error ? [] : await send(choices.slice(1).flatMap(it => [["SELECT", it.value], ["DBSIZE"]]));
  const replies = ["OK", first, ...others];
  maySeeSizes = !replies.some(reply => isDenied(reply.error));
  choices.forEach((choice, at) => {
    const size = replies[2 * at] === "OK" && replies[2 * at + 1];
    const text = `db ${choice.value}${size > 0 ? ` (${number(size)})` : ""}`;
    if (choice.text !== text) choice.text = text;
  });
}

async function watchSizes() {
  while (maySeeSizes) {
    // The header shows a node that does not answer.
    await showSizes().catch(() => {});
    await sleep(document.hidden ? SECOND : SIZES_INTERVAL);
  }
}

export function startKeys() {
  $("database").append(...Array.from({ length: DATABASES }, (_, index) => new Option(`db ${index}`, index)));
  $("database").onchange = handler("list-error", () => selectDatabase(Number($("database").value)));
  $("search").onsubmit = $("type").onchange = handler("list-error", search);
  $("more").onclick = handler("list-error", more);
  $("count-all").onclick = handler("list-error", () => count(Infinity));
  $("open").onclick = handler("list-error", () => openKey($("prefix").value, database, update));
  $("largest").onclick = handler("list-error", largest);
  $("new").onclick = handler("list-error", () => newKey(database, update));
  handler("list-error", search)();
  watchSizes();
}
