// Requests, formats and elements for all parts of the page. Text of users only ever becomes text nodes.

export const SECOND = 1000;
export const CELL_CHARS = 300;
export const $ = id => document.getElementById(id);

export function element(name, content, className) {
  const made = document.createElement(name);
  if (content !== undefined) made.append(...[content].flat());
  if (className) made.className = className;
  return made;
}

// A handler that shows its error in `place`.
export const handler = (place, action) => async event => {
  event?.preventDefault();
  $(place).textContent = "";
  try {
    await action();
  } catch (error) {
    $(place).textContent = error.message;
    if (event) $(place).scrollIntoView({ block: "nearest" });
  }
};

// Refreshes the content of an element, unless it is the same, or the user has selected a part of it.
export function update(place, content) {
  const selection = getSelection();
  const isSelected = !selection.isCollapsed && selection.getRangeAt(0).intersectsNode(place);
  const copy = place.cloneNode();
  copy.append(...[content].flat());
  if (!isSelected && !copy.isEqualNode(place)) place.replaceChildren(...copy.childNodes);
}

// Cells are texts or elements.
export function table(titles, rows) {
  const line = (cells, kind) => element("tr", cells.map(cell => element(kind, cell)));
  return element("table", rows.length ? [line(titles, "th"), ...rows.map(row => line(row, "td"))] : element("caption", "none"));
}

// Requests

// If the address of the page contains a login, `fetch` rejects relative addresses.
export const post = (path, commands, signal) => fetch(location.origin + path, { method: "POST", body: JSON.stringify(commands), signal });

// Whether an error means that the user lacks a permission. The node logs each denial, so the page does not try again.
export const isDenied = text => Boolean(text?.includes("NOPERM"));

export const sleep = ms => new Promise(resolve => setTimeout(resolve, ms));

// A map becomes a Map, so the only objects are {error} and {base64}. Large integers keep their digits.
function revived(_, value, context) {
  if (Array.isArray(value?.map)) return new Map(value.map);
  const isRounded = Number.isInteger(value) && !Number.isSafeInteger(value) && /^-?\d+$/.test(context?.source);
  return isRounded ? BigInt(context.source) : value;
}

// The replies to commands: arrays of values, or lines. The server rejects changes unless they are allowed.
export async function send(commands, database = 0, signal) {
  const select = database ? [["SELECT", database]] : [];
  const path = `/v1/commands?maps=tagged&readonly=${!$("unlock").checked}`;
  const response = await post(path, [...select, ...commands], signal);
  const replies = JSON.parse(await response.text(), revived);
  if (!response.ok) throw new Error(replies.detail + (replies.detail.endsWith("read-only") ? ': select "allow changes" first' : ""));
  if (database && replies[0].error) throw new Error(replies[0].error);
  return replies.slice(select.length);
}

// The same, but an error reply is thrown.
export async function run(commands, database = 0) {
  const replies = await send(commands, database);
  const failed = replies.find(reply => reply?.error);
  if (failed) throw new Error(failed.error);
  return replies;
}

// A reply with objects in place of its maps. This is for maps whose names are Marline's, and not those of users.
export function record(reply) {
  if (reply instanceof Map) return Object.fromEntries([...reply].map(([name, value]) => [name, record(value)]));
  return Array.isArray(reply) ? reply.map(record) : reply;
}

// The replies to commands such as FT.INFO, as records.
export const report = async (commands, database) => record(await run(commands, database));

// Continues a SCAN until it has found so many keys, or has examined `most`. The cursor "0" is the end. While matches
// are rare, each request examines twice as many keys, up to what delays other clients by a few milliseconds.
export async function scan(cursor, options, wanted, database, most = 50_000, first = 200) {
  let keys = [];
  for (let left = most, count = first; left > 0 && keys.length < wanted;) {
    const [[next, found]] = await run([["SCAN", cursor, ...options, "COUNT", count]], database);
    left -= count;
    count = Math.min(found.length * 4 < wanted ? 2 * count : count, 20_000, left);
    [cursor, keys] = [next, keys.concat(found)];
    if (cursor === "0") break;
  }
  return { cursor, keys };
}

// Values: a string, or {base64} if the bytes are not UTF-8.

// A character for each byte.
const binary = value => value.base64 === undefined
  ? Array.from(new TextEncoder().encode(value), byte => String.fromCharCode(byte)).join("") : atob(value.base64);

// Whether a text field returns the value unchanged, and shows all of it.
export const isPlain = value => typeof value === "string" && !/[^\P{Cc}\n\t]/u.test(value);

const UTF8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

// The text of bytes; null if they are not UTF-8.
function decoded(bytes) {
  try {
    return UTF8.decode(Uint8Array.from(bytes, byte => byte.charCodeAt(0)));
  } catch {
    return null;
  }
}

const hex = bytes => Array.from(bytes, byte => `\\x${byte.charCodeAt(0).toString(16).padStart(2, "0")}`).join("");
// What may be a character of several bytes, or else a backslash or a byte that is not printable ASCII.
const UNUSUAL = /[\xc2-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}|[\xf0-\xf4][\x80-\xbf]{3}|[^ -[\]-~]/g;

// The value with \xHH for control characters and bytes that are not UTF-8, and \\ for a backslash.
export const escaped = value => binary(value).replace(UNUSUAL, bytes => {
  if (bytes === "\\") return "\\\\";
  const character = bytes.length > 1 && decoded(bytes);
  return character && isPlain(character) ? character : hex(bytes);
});

export function unescaped(text) {
  const bytes = binary(text).replace(/\\(\\|x[0-9a-fA-F]{2})?/g, (_, code) => {
    if (!code) throw new Error("A backslash must begin \\\\ or \\xHH.");
    return code === "\\" ? code : String.fromCharCode(parseInt(code.slice(1), 16));
  });
  return decoded(bytes) ?? { base64: btoa(bytes) };
}

// A value or number for reading.
export const label = value => isPlain(value) || !(typeof value === "string" || value?.base64) ? String(value) : escaped(value);
export const shortened = value => label(value).length > CELL_CHARS ? `${label(value).slice(0, CELL_CHARS)}…` : label(value);

// A shortened value, with a button that shows all of it.
export function expandable(value) {
  const text = label(value);
  if (text.length <= CELL_CHARS) return text;
  const button = element("button", "Show all", "path");
  const made = element("span", [shortened(text), " ", button]);
  button.onclick = () => made.replaceChildren(text);
  return made;
}

// The values in a result of a search or an aggregation, by their labels.
export const columnsOf = result =>
  new Map([...result.get("extra_attributes") ?? []].map(([name, value]) => [label(name), value]));

const MODULE_TYPES = { "ReJSON-RL": "json", "MBbloom--": "bloom", MBbloomCF: "cuckoo", "CMSk-TYPE": "cms", "TopK-TYPE": "topk", "TDIS-TYPE": "tdigest" };

// The name of a type, from the reply to TYPE.
export const typeName = name => MODULE_TYPES[name] ?? name;

// Formats

const split = (text, separator) => [text.slice(0, text.indexOf(separator)), text.slice(text.indexOf(separator) + 1)];
export const fields = text => Object.fromEntries(text.split(/\r?\n/).filter(line => line.includes(":")).map(line => split(line, ":")));
export const parts = (text, separator = ",") => Object.fromEntries(text.split(separator).filter(Boolean).map(part => split(part, "=")));
// The fields of INFO whose names are a prefix and a number, as pairs of that number and the value.
export const numbered = (info, prefix) => Object.entries(info).filter(([name]) => new RegExp(`^${prefix}\\d+$`).test(name))
  .map(([name, text]) => [name.slice(prefix.length), text]);
export const number = value => Number(value || 0).toLocaleString("en", { maximumFractionDigits: 1 });
export const counted = (count, noun) => `${number(count)} ${noun}${count === 1 ? "" : "s"}`;
export const time = us => us >= 1e6 ? `${number(us / 1e6)} s` : us >= 1e3 ? `${number(us / 1e3)} ms` : `${number(us)} µs`;

export function bytes(value) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  let size = Number(value || 0), unit = 0;
  while (size >= 1024 && unit < units.length - 1) { size /= 1024; unit++; }
  return `${number(size)} ${units[unit]}`;
}

export function duration(seconds) {
  const [unit, name] = [[86400, "days"], [3600, "h"], [60, "min"]].find(([unit]) => seconds >= 2 * unit) ?? [1, "s"];
  return `${Math.max(0, Math.floor(seconds / unit))} ${name}`;
}
