// Reads and writes JSON documents. They stay text: parsing would round large integers and reorder numeric names.
import { $, percentEncoded, run } from "./common.js";

// The most memory of a value that is loaded, and members of an object whose names are.
export const DOCUMENT_BYTES = 256 << 10;
const NAMES = 50_000;

const address = ({ key, database }) => `${location.origin}/v1/kv/${percentEncoded(key)}?db=${database}`;

// The text and the version of a document; null if it cannot be edited.
export async function loadDocument(view) {
  // Browsers remove these names from an address.
  if (["", ".", ".."].includes(view.key)) return null;
  const response = await fetch(address(view), { cache: "no-store" }), version = response.headers.get("ETag");
  const isDocument = response.ok && version && response.headers.get("Content-Type").startsWith("application/json");
  return isDocument ? { text: await response.text(), version } : null;
}

// Replaces this version of a document. PUT also replaces the expiry, so that is sent again.
export async function saveDocument(view, version, text) {
  const [ttl] = await run([["TTL", view.key]], view.database);
  const options = `&type=json&readonly=${!$("unlock").checked}${ttl < 0 ? "" : `&ttl=${ttl || 1}`}`;
  const response = await fetch(address(view) + options, { method: "PUT", body: text, headers: { "If-Match": version } });
  if (response.status === 412) throw new Error("The document has changed: copy your text, and reload it.");
  if (!response.ok) throw new Error((await response.json()).detail);
}

// The matches of a path: {text} if they are small. Otherwise {size, count, paths}: their memory, and of a single array
// or object the number of its children, with the paths of those from `from` to `to`. `known`: the memory, if it is.
export async function loadPart({ key, database }, path, [from, to], known) {
  const ask = async (...words) => (await run([[...words, key, path]], database))[0];
  const sizes = known ? [known] : await ask("JSON.DEBUG", "MEMORY"), size = sizes.reduce((sum, it) => sum + it, 0);
  if (size <= DOCUMENT_BYTES) {
    const matches = await ask("JSON.GET") ?? "[]";
    return { text: sizes.length === 1 ? matches.slice(1, -1) : matches };
  }
  const [[elements], [members]] = sizes.length === 1 ? await Promise.all([ask("JSON.ARRLEN"), ask("JSON.OBJLEN")]) : [[], []];
  if (elements) return { size, count: elements, paths: Array.from({ length: Math.min(to, elements) - from }, (_, at) => `${path}[${from + at}]`) };
  const [names] = members && members <= NAMES ? await ask("JSON.OBJKEYS") : [[]];
  return { size, count: names.length, paths: names.slice(from, to).map(name => `${path}["${name.replace(/["\\]/g, "\\$&")}"]`) };
}
