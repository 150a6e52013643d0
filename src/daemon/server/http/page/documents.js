// Reads JSON documents. They stay text: parsing would round large integers and reorder numeric names.
import { run } from "./common.js";

// The most memory of a value that is loaded, and members of an object whose names are.
export const DOCUMENT_BYTES = 256 << 10;
const NAMES = 50_000;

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
