// One key: its elements page by page, forms that change them, its TTL, and the consumer groups of a stream.
import { rename, write } from "./changes.js";
import {
  $, bytes, duration, element, escaped, expandable, handler, isPlain, label, number, report, run, send, shortened,
  table, typeName, unescaped,
} from "./common.js";
import { DOCUMENT_BYTES, loadPart } from "./documents.js";
import { SKETCHES, sketchParts } from "./sketches.js";

const PAGE = 100, STRING_BYTES = 256 << 10;

const pairs = items => items.flatMap((item, at) => at % 2 ? [] : [[item, items[at + 1]]]);
const scanned = (name, rows) => ({
  first: "0",
  read: (key, cursor) => [name, key, cursor, "COUNT", PAGE],
  page: ([cursor, items]) => ({ rows: rows(items), next: cursor === "0" ? null : cursor }),
});

// For each type: the columns of a row, the inputs of a new one, and the commands that read it. `page` turns the
// reply to `read` into rows and the position of the next page.
const TYPES = {
  string: { length: "STRLEN", inputs: ["value"] },
  hash: {
    length: "HLEN", columns: ["field", "value"], inputs: ["field", "value"], ...scanned("HSCAN", pairs),
  },
  list: {
    length: "LLEN", columns: ["index", "element"], inputs: ["element"], first: 0,
    read: (key, from) => ["LRANGE", key, from, from + PAGE],
    page: (items, from) => ({ rows: items.slice(0, PAGE).map((item, at) => [from + at, item]), next: items.length > PAGE ? from + PAGE : null }),
  },
  set: {
    length: "SCARD", columns: ["member"], inputs: ["member"], ...scanned("SSCAN", items => items.map(item => [item])),
  },
  zset: {
    length: "ZCARD", columns: ["member", "score"], inputs: ["member", "score"], first: 0,
    read: (key, from) => ["ZRANGE", key, from, from + PAGE, "WITHSCORES"],
    page: (rows, from) => ({ rows: rows.slice(0, PAGE).map(([member, score]) => [member, String(score)]), next: rows.length > PAGE ? from + PAGE : null }),
  },
  stream: {
    length: "XLEN", columns: ["id", "fields"], inputs: ["field", "value"], first: "+", isAppendOnly: true,
    read: (key, from) => ["XREVRANGE", key, from, "-", "COUNT", PAGE + 1],
    page: entries => ({
      rows: entries.slice(0, PAGE).map(([id, items]) => [id, pairs(items).map(pair => pair.map(label).join(": ")).join("\n")]),
      next: entries[PAGE]?.[0] ?? null,
    }),
  },
  json: { inputs: ["document"] },
};

// The key that is shown: {key, database, onChange, positions}. The positions are those of the pages up to this one.
// A part of a document also has `paths`: those that have led to it.
let current = null;
// Whether a change waits for its reply.
let isChanging = false;

function button(text, action, className) {
  const made = element("button", text, className);
  made.type = "button";
  made.onclick = handler("key-error", action);
  return made;
}

// A JSON object or array with a line for each element; null for other values. Numbers and strings stay as written.
function indented(value) {
  try {
    if (!/^\s*[[{]/.test(value) || !JSON.parse(value)) return null;
  } catch {
    return null;
  }
  let depth = 0;
  const line = () => `\n${"  ".repeat(Math.min(depth, 40))}`;
  return value.replace(/"(?:[^"\\]|\\.)*"|[[{]\s*[\]}]|([[{])|([\]}])|[,:]|\s+/g, (token, opens, closes) => {
    depth += Boolean(opens) - Boolean(closes);
    if (opens || token === ",") return token + line();
    if (closes) return line() + token;
    return token === ":" ? ": " : token.trim();
  });
}

// The JSON among these values, for reading.
const jsonParts = values => values.map(indented).filter(Boolean).map(text => element("pre", text, "json"));

// A form with a field for each name. Values that a text field would damage are edited with escapes.
function form(names, values, submitText, submit) {
  const escapes = Object.assign(element("input"), { type: "checkbox", checked: !values.every(isPlain) });
  const inputs = names.map((name, at) => {
    const value = values[at] ?? "", text = escapes.checked ? escaped(value) : value;
    return Object.assign(element("textarea"), { value: text, placeholder: name, ariaLabel: name, spellcheck: false, rows: /\n|.{60}/.test(text) ? 6 : 1 });
  });
  let isEscaped = escapes.checked;
  const read = () => inputs.map(input => isEscaped ? unescaped(input.value) : input.value);
  escapes.onchange = handler("key-error", () => {
    escapes.checked = isEscaped;
    const entered = read();
    if (!entered.every(isPlain) && isEscaped) throw new Error("The value has bytes that need escapes.");
    escapes.checked = isEscaped = !isEscaped;
    inputs.forEach((input, at) => { input.value = isEscaped ? escaped(entered[at]) : entered[at]; });
  });
  const made = element("form", [...inputs, element("button", submitText, "change"), element("label", [escapes, " escapes (\\xHH)"])]);
  made.onsubmit = handler("key-error", () => submit(read()));
  return made;
}

// Runs an action, and shows the key again. Until then, further actions are ignored: they would repeat it.
async function change(view, action) {
  if (isChanging) return;
  isChanging = true;
  try {
    await action?.();
    await show(view);
  } finally {
    isChanging = false;
  }
  await view.onChange(view.key);
}

function pager(view, next) {
  const turn = positions => () => show({ ...view, positions });
  return element("p", [
    ...view.positions.length ? [button("Previous page", turn(view.positions.slice(0, -1)))] : [],
    ...next === null ? [] : [button("Next page", turn([...view.positions, next]))],
  ], "buttons");
}

async function stringParts(view, length) {
  const from = view.positions.at(-1) ?? 0, to = from + STRING_BYTES;
  if (length <= STRING_BYTES) {
    const [value] = await run([["GET", view.key]], view.database);
    const old = [value ?? ""];
    const save = row => change(view, () => write(view, "string", "replace", old, row));
    return [form(["value"], old, "Save", save), ...jsonParts(old)];
  }
  const [part] = await run([["GETRANGE", view.key, from, to - 1]], view.database);
  const note = `Bytes ${number(from)} to ${number(Math.min(to, length))}. Strings of more than ${bytes(STRING_BYTES)} are read-only here.`;
  return [element("p", note, "faint"), element("pre", label(part)), pager(view, to < length ? to : null)];
}

function documentForm(view, text) {
  const value = indented(text) ?? text, rows = Math.min(value.split("\n").length + 1, 18);
  const input = Object.assign(element("textarea"), { value, rows, ariaLabel: "document", spellcheck: false });
  const made = element("form", [input, element("button", "Save", "change")]);
  made.onsubmit = handler("key-error", () => change(view, () => write(view, "json", "replace", [text], [input.value])));
  return made;
}

// `memory`: that of the key, if the user may see it.
async function documentParts(view, memory) {
  const { paths = [] } = view, path = paths.at(-1) ?? "$", from = view.positions.at(-1) ?? 0;
  const part = await loadPart(view, path, [from, from + PAGE], path === "$" && memory > DOCUMENT_BYTES && memory);
  if (path === "$" && part.text) return [documentForm(view, part.text)];
  const go = to => show({ ...view, paths: to, positions: [] });
  const input = Object.assign(element("input"), { value: path, ariaLabel: "path", pattern: "\\$.*", title: "a path that begins with $", required: true });
  const choice = element("form", [input, element("button", "Show"), ...paths.length ? [button("Back", () => go(paths.slice(0, -1)))] : []]);
  choice.onsubmit = handler("key-error", () => go([...paths, input.value]));
  const parts = [element("p", "This document is read-only here. JSON.SET in the console changes the value at a path.", "faint"), choice];
  if (!part.paths) return [...parts, element("pre", indented(part.text) ?? part.text, "json")];
  parts.push(element("p", `${bytes(part.size)} are too much to show at once.`, "faint"));
  if (!part.count) return parts;
  const rows = part.paths.map(it => [button(shortened(it), () => go([...paths, it]), "path")]);
  return [...parts, element("div", table([`parts: ${number(part.count)}`], rows), "rows"), pager(view, from + PAGE < part.count ? from + PAGE : null)];
}

async function collectionParts(view, name) {
  const type = TYPES[name];
  const from = view.positions.at(-1) ?? type.first;
  const { rows, next } = type.page((await run([type.read(view.key, from)], view.database))[0], from);
  const save = (action, old, row) => change(view, () => write(view, name, action, old, row));
  const place = element("div", form(type.inputs, [], "Add", row => save("add", [], row)));
  const edit = old => {
    const values = old.slice(-type.inputs.length);
    place.replaceChildren(form(type.inputs, values, "Save", row => save("replace", old, row)), ...jsonParts(old));
    showLock();
    place.querySelector("textarea").focus();
  };
  const actions = row => element("span", [
    ...type.isAppendOnly ? [] : [button("Edit", () => edit(row))],
    button("Remove", () => save("remove", row, []), "change"),
  ], "actions");
  const cells = rows.map(row => [...row.map(expandable), actions(row)]);
  return [element("div", table([...type.columns, ""], cells), "rows"), pager(view, next), place];
}

async function groupParts({ key, database }) {
  const [groups] = await report([["XINFO", "GROUPS", key]], database);
  const consumers = await report(groups.map(group => ["XINFO", "CONSUMERS", key, group.name]), database);
  const names = list => list.map(it => `${label(it.name)}: ${it.pending} pending, idle ${duration(it.idle / 1000)}`).join("\n");
  const rows = groups.map((it, at) => [label(it.name), it.lag === null ? "unknown" : number(it.lag), number(it.pending), it["last-delivered-id"], names(consumers[at])]);
  return [element("h3", "Consumer groups"), element("div", table(["group", "lag", "pending", "last delivered", "consumers"], rows), "rows")];
}

function keyActions(view, ttl) {
  const { key } = view;
  const seconds = Object.assign(element("input"), { value: ttl > 0 ? ttl : "", placeholder: "TTL in seconds", ariaLabel: "TTL in seconds", pattern: "[1-9][0-9]*" });
  const apply = command => change(view, () => run([command], view.database));
  const askForName = () => {
    const title = element("h3", `Rename ${label(key)}`);
    $("editor").replaceChildren(title, form(["key"], [key], "Rename", async ([name]) => {
      await change({ ...view, key: name }, () => rename(view, name));
      await view.onChange(key);
    }));
  };
  const made = element("form", [
    seconds,
    element("button", "Set TTL", "change"),
    button("Rename", askForName, "change"),
    button("Delete", () => confirm(`Delete ${label(key)}?`) && apply(["DEL", key]), "change"),
    button("Reload", () => change(view)),
  ]);
  made.onsubmit = handler("key-error", () => apply(seconds.value ? ["EXPIRE", key, seconds.value] : ["PERSIST", key]));
  return made;
}

async function show(view) {
  current = view;
  const { key, database } = view, parts = [element("h3", label(key))];
  const [reply, ttl] = await run([["TYPE", key], ["TTL", key]], database), name = typeName(reply), type = TYPES[name] ?? SKETCHES[name];
  if (type) {
    const sizes = [["MEMORY", "USAGE", key], ["MEMORY", "USAGE", key, "WITHCOLD"]];
    const [memory, size, length] = await send([...sizes, ...type.length ? [[type.length, key]] : []], database);
    if (length?.error) throw new Error(length.error);
    const facts = [
      name,
      type.length && `length ${number(length)}`,
      memory > 0 && `${bytes(memory)} in memory`,
      size > memory && `${bytes(size - memory)} on disk`,
      ttl > 0 ? `expires in ${duration(ttl)}` : "no expiry",
    ];
    parts.push(element("p", facts.filter(Boolean).join(" · "), "faint"), keyActions(view, ttl));
    if (name === "json") parts.push(...await documentParts(view, size));
    else if (name in SKETCHES) parts.push(...await sketchParts(view, type));
    else parts.push(...name === "string" ? await stringParts(view, length) : await collectionParts(view, name));
    if (name === "stream") parts.push(...await groupParts(view));
  } else if (name !== "none") {
    parts.push(element("p", name, "faint"), keyActions(view, ttl));
  } else {
    parts.push(element("p", "The key does not exist.", "faint"));
  }
  // Another key was opened meanwhile.
  if (current !== view) return;
  $("editor").replaceChildren(...parts);
  showLock();
}

// On a narrow screen, the editor is below the list of keys.
function reveal() {
  const isBelow = $("editor").getBoundingClientRect().top >= $("keys").getBoundingClientRect().bottom;
  if (isBelow) $("editor").scrollIntoView();
}

// `onChange` gets each key that the editor has changed.
export async function openKey(key, database, onChange) {
  $("key-error").textContent = "";
  await show({ key, database, onChange, positions: [] });
  reveal();
}

export function newKey(database, onChange) {
  const choice = element("select", Object.keys(TYPES).map(name => new Option(name))), place = element("div");
  choice.ariaLabel = "type of the new key";
  choice.onchange = () => {
    const type = TYPES[choice.value];
    place.replaceChildren(form(["key", ...type.inputs], [], "Create", async ([key, ...row]) => {
      const view = { key, database, onChange, positions: [] };
      await change(view, () => write(view, choice.value, "create", [], row));
    }));
    showLock();
  };
  current = null;
  $("editor").replaceChildren(element("h3", "New key"), element("p", choice), place);
  choice.onchange();
  reveal();
}

export function closeKey() {
  current = null;
  $("editor").replaceChildren(element("p", "Select a key.", "faint"));
}

// The second click of a double click may hit the button of another row, which has taken the place of the first.
document.addEventListener("click", event => {
  if (event.detail < 2 || !event.target.closest(".change")) return;
  event.preventDefault();
  event.stopPropagation();
}, { capture: true });

export function showLock() {
  document.querySelectorAll(".change").forEach(button => { button.disabled = !$("unlock").checked; });
}
