// The list of keys: a database, a tree by prefix, pages, and the largest keys.
import { $, bytes, duration, element, handler, label, number, run, scan, send } from "./common.js";
import { closeKey, newKey, openKey } from "./editor.js";

const PAGE = 200, LARGEST = 20, SEARCHED = 2_000_000, SEPARATOR = ":";

export let database = 0;
// The keys of the current search by their JSON, and where it continues.
let found = new Map(), cursor = "0", options = [];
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

// Adds the type, size and TTL of keys. Keys that the user may not read have none.
async function describe(keys) {
  const replies = await send(keys.flatMap(key => [["TYPE", key], ["MEMORY", "USAGE", key, "SAMPLES", 0], ["TTL", key]]), database);
  const described = keys.map((key, at) => {
    const [type, size, ttl] = replies.slice(3 * at, 3 * at + 3).map(reply => reply?.error ? null : reply);
    return { key, name: label(key), type, size, ttl };
  });
  return described.filter(it => it.type !== "none");
}

function keyItem({ key, name, type, size, ttl }, from = 0) {
  const facts = [ttl > 0 && `TTL ${duration(ttl)}`, size && bytes(size)].filter(Boolean).join(", ");
  const button = element("button", [element("span", type ?? "?", "type"), element("span", name.slice(from) || name || '""', "name"), element("span", facts, "faint")]);
  button.title = name;
  button.onclick = handler("list-error", () => openKey(key, database, update));
  return element("li", button);
}

// The items for sorted keys whose names are equal up to `from`.
function tree(keys, from) {
  const groups = Map.groupBy(keys, ({ name }) => name.slice(0, name.indexOf(SEPARATOR, from) + 1));
  const leaves = groups.get("") ?? [];
  groups.delete("");
  const folders = [...groups].map(([prefix, keys]) => {
    if (keys.length === 1) return keyItem(keys[0], from);
    const list = element("ul"), folder = element("details", [element("summary", [prefix.slice(from), element("span", ` ${number(keys.length)} keys`, "faint")]), list]);
    const fill = () => list.childElementCount || list.append(...tree(keys, prefix.length));
    folder.open = unfolded.has(prefix) || $("prefix").value.startsWith(prefix);
    if (folder.open) fill();
    folder.ontoggle = () => folder.open ? unfolded.add(prefix) && fill() : unfolded.delete(prefix);
    return element("li", folder);
  });
  return [...folders, ...leaves.map(key => keyItem(key, from))];
}

function show() {
  const order = new Intl.Collator("en", { numeric: true });
  $("keys").replaceChildren(...tree([...found.values()].sort((a, b) => order.compare(a.name, b.name)), 0));
  $("count").textContent = `${number(found.size)} ${found.size === 1 ? "key" : "keys"}${cursor === "0" ? "" : " so far"}`;
  $("more").hidden = cursor === "0";
}

// A key was changed, created or deleted.
async function update(key) {
  const [described] = await describe([key]);
  if (described) found.set(JSON.stringify(key), described);
  else found.delete(JSON.stringify(key));
  show();
}

async function more() {
  const keys = found, page = await scan(cursor, options, PAGE, database, SEARCHED);
  const described = await describe(page.keys);
  // Another search has begun meanwhile.
  if (keys !== found) return;
  described.forEach(it => found.set(JSON.stringify(it.key), it));
  cursor = page.cursor;
  show();
}

function begin() {
  const type = $("type").value, text = $("prefix").value;
  [found, cursor] = [new Map(), "0"];
  options = ["MATCH", text.includes("*") ? text : `${text.replace(/[?[\]\\]/g, "\\$&")}*`, ...type ? ["TYPE", type] : []];
  show();
  $("count").textContent = "";
}

function search() {
  begin();
  return more();
}

async function largest() {
  begin();
  const keys = found, page = await scan("0", options, Infinity, database);
  const described = await describe(page.keys);
  if (keys !== found) return;
  described.sort((a, b) => b.size - a.size).slice(0, LARGEST).forEach(it => found.set(JSON.stringify(it.key), it));
  $("keys").replaceChildren(...[...found.values()].map(it => keyItem(it)));
  $("count").textContent = `the largest of ${page.cursor === "0" ? "" : "the first "}${number(page.keys.length)} keys`;
}

// Labels each database with its number of keys on this node.
export function showDatabases(counts) {
  for (const option of $("database").options) {
    const text = `db ${option.value}${counts[option.value] ? ` (${number(counts[option.value])})` : ""}`;
    if (option.text !== text) option.text = text;
  }
}

export function startKeys() {
  $("database").append(...Array.from({ length: 16 }, (_, index) => new Option(`db ${index}`, index)));
  $("database").onchange = handler("list-error", () => selectDatabase(Number($("database").value)));
  $("search").onsubmit = $("type").onchange = handler("list-error", search);
  $("more").onclick = handler("list-error", more);
  $("open").onclick = handler("list-error", () => openKey($("prefix").value, database, update));
  $("largest").onclick = handler("list-error", largest);
  $("new").onclick = handler("list-error", () => newKey(database, update));
  handler("list-error", search)();
}
