// Queries on an index: their matches, and the right form of a condition that does not suit its field.
import { $, CELL_CHARS, columnsOf, counted, element, handler, label, number, report, run, table } from "./common.js";
import { showKey } from "./keys.js";

const PAGE = 10;
// Fields without a match are shown up to this number of columns.
const COLUMNS = 6;
// The characters before the first match in an excerpt.
const CONTEXT_CHARS = 60;
// The tag around a match. No stored text has it, and it never becomes markup.
const TAG = Array.from(crypto.getRandomValues(new Uint32Array(2)), it => it.toString(36)).join("");
// `@field:` and a value in braces, in quotes, or without either.
const CONDITION = /@([\p{L}\p{N}_]+):\s*(?:\{((?:\\.|[^}])*)\}|"([^"]*)"|([^\s()[{|]+))/gu;
const NUMBERS = /^([<>]=?)?(-?[\d.]+)(?:-([\d.]+))?$/;

const button = (text, action) => Object.assign(element("button", text), { onclick: handler("query-error", action) });

// A condition in the form that the type of its field needs; undefined if there is none, or it has that form.
function conditionFor(type, name, value, hasBraces) {
  if (type === "TAG") {
    const escape = character => character.length > 1 ? character : `\\${character}`;
    // `|` separates tags, and `*` at the end of one makes it a prefix.
    return `@${name}:{${value.replace(/\\.|[!-)+-/:-@[\]^`{}~]/g, escape)}}`;
  }
  if (type === "TEXT" && hasBraces) return `@${name}:(${value})`;
  const [, comparison, from, to = from] = NUMBERS.exec(value.trim()) ?? [];
  if (type !== "NUMERIC" || !from) return undefined;
  return comparison ? `@${name}${comparison}${from}` : `@${name}:[${from} ${to}]`;
}

// The offer to run a query with its conditions in the right form; nothing if they all have it.
function correction(query, attributes) {
  const corrected = query.replace(CONDITION, (whole, name, braced, quoted, bare) => {
    const type = attributes.find(it => it.attribute === name)?.type;
    return conditionFor(type, name, braced ?? quoted ?? bare, braced !== undefined) ?? whole;
  });
  if (corrected === query) return [];
  const accept = () => {
    $("query").value = corrected;
    $("query-form").requestSubmit();
  };
  return [element("p", ["Did you mean", button(corrected, accept)], "buttons")];
}

// A value with its matches marked. Of a long one, that is the part with the first match.
function excerpt(value) {
  const pieces = label(value).split(TAG);
  const length = pieces.join("").length;
  const hasMatch = pieces.length > 1;
  const from = hasMatch && length > CELL_CHARS ? Math.max(pieces[0].length - CONTEXT_CHARS, 0) : 0;
  const to = from + CELL_CHARS;
  let start = 0;
  const parts = pieces.flatMap((piece, at) => {
    const text = piece.slice(Math.max(from - start, 0), Math.max(to - start, 0));
    start += piece.length;
    return text ? [at % 2 ? element("mark", text) : text] : [];
  });
  return [from ? "…" : "", ...parts, to < length ? "…" : ""];
}

// The fields that have a match or that the query names, and then others.
function shownColumns(fields, query, documents) {
  const named = (query.match(/@[\p{L}\p{N}_|]+/gu) ?? []).flatMap(it => it.slice(1).split("|"));
  const hasMatch = field => documents.some(it => label(it.get(field) ?? "").includes(TAG));
  const relevant = fields.filter(field => named.includes(field) || hasMatch(field));
  return [...new Set([...relevant, ...fields])].slice(0, Math.max(relevant.length, COLUMNS));
}

// Shows a page of the matches. It loads only their indexed fields: whole documents may be large.
export async function search(name, query, db, from) {
  const place = element("div");
  $("matches").replaceChildren(place);
  const [{ attributes }] = await report([["FT.INFO", name]], db);
  const fields = attributes.filter(it => it.type !== "VECTOR").map(it => it.attribute);
  const options = ["RETURN", fields.length, ...fields, "LIMIT", from, PAGE, "DIALECT", 2];
  const command = ["FT.SEARCH", name, query, ...options, "HIGHLIGHT", "TAGS", TAG, TAG];
  const [reply] = await run([command], db).catch(error => {
    place.append(...correction(query, attributes));
    throw error;
  });
  const total = reply.get("total_results");
  const ids = reply.get("results").map(it => it.get("id"));
  const documents = reply.get("results").map(columnsOf);
  const columns = shownColumns(fields.map(label), query, documents);
  const rows = ids.map((id, at) =>
    [button(label(id), () => showKey(id, db)), ...columns.map(it => excerpt(documents[at].get(it) ?? ""))]);
  const range = rows.length ? `${number(from + 1)} to ${number(from + rows.length)} of ` : "";
  place.append(table(["key", ...columns], rows), element("p", [
    element("span", range + counted(total, "document"), "faint"),
    ...from ? [button("Previous page", () => search(name, query, db, from - PAGE))] : [],
    ...from + PAGE < total ? [button("Next page", () => search(name, query, db, from + PAGE))] : [],
  ], "buttons"), ...total ? [] : correction(query, attributes));
}
