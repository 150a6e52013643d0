// The indexes of the selected database, and queries on them.
import { $, SECOND, columnsOf, counted, element, handler, isDenied, label, number, run, send, shortened, sleep, table } from "./common.js";
import { database, showKey } from "./keys.js";

const INDEXES = 20, PAGE = 10, COLUMNS = 6, INTERVAL = 2 * SECOND;

// The database and the names of the choices, as JSON.
let listed = "";
// By database and name: the replies to FT.INFO that were denials.
const denied = new Map();

async function describe(name, db) {
  const id = JSON.stringify([db, name]), info = denied.get(id) ?? (await send([["FT.INFO", name]], db))[0];
  if (isDenied(info.error)) denied.set(id, info);
  if (info.error) return [label(name), "", "", "", element("span", info.error, "faint"), ""];
  const { key_type: type, prefixes } = info.index_definition, errors = info["Index Errors"], failures = errors["indexing failures"];
  const share = info.indexing ? info.percent_indexed : info.percent_vectors_indexed ?? 1;
  const bar = Object.assign(element("progress"), { value: share });
  const example = `${label(errors["last indexing error key"])}: ${label(errors["last indexing error"])}`;
  return [
    label(name), shortened(`${type} ${prefixes.map(it => `${label(it)}*`).join(" ")}`),
    shortened(info.attributes.map(it => `${label(it.attribute)} ${it.type}`).join(", ")), number(info.num_docs),
    info.indexing || share < 1 ? [bar, ` ${Math.floor(100 * share)} %${info.indexing ? "" : " of the graph"}`] : "ready",
    failures ? element("span", shortened(`${number(failures)}, such as ${example}`), "level1") : "0",
  ];
}

function showChoices(names, db) {
  const chosen = $("index").value, all = JSON.stringify([db, names]);
  if (all === listed) return;
  listed = all;
  $("index").replaceChildren(...names.map(it => new Option(label(it), JSON.stringify(it), false, JSON.stringify(it) === chosen)));
  $("query-form").hidden = !names.length;
  $("indexes-title").textContent = `Indexes of db ${db}`;
}

async function show() {
  const db = database, [names] = await run([["FT._LIST"]], db), rows = [];
  showChoices(names, db);
  // One after the other, which leaves the node's other threads to its clients.
  for (const name of names.filter((_, at) => at < INDEXES || at === $("index").selectedIndex)) rows.push(await describe(name, db));
  const rest = names.length > rows.length ? [element("p", `${number(names.length - rows.length)} more: select one below.`, "faint")] : [];
  const made = element("div", [table(["index", "keys", "fields", "documents", "state", "invalid keys"], rows), ...rest]);
  // A text that the user has selected stays selected.
  if (!made.isEqualNode($("indexes").firstChild)) $("indexes").replaceChildren(made);
}

const button = (text, action) => Object.assign(element("button", text), { onclick: handler("query-error", action) });

// The tag around a match. No stored text has it, and it never becomes markup.
const TAG = Array.from(crypto.getRandomValues(new Uint32Array(2)), it => it.toString(36)).join("");

// A value whose matches are marked, and which is shortened like others.
function marked(value) {
  const pieces = label(value).split(TAG), shown = shortened(pieces.join(""));
  let end = 0;
  return pieces.flatMap((piece, at) => {
    const text = shown.slice(end, end += piece.length);
    return text ? [at % 2 ? element("mark", text) : text] : [];
  });
}

// Shows a page of the matches, with some indexed fields: whole documents may be large.
async function search(name, query, db, from) {
  const place = element("div");
  $("matches").replaceChildren(place);
  const [{ attributes }] = await run([["FT.INFO", name]], db);
  const columns = attributes.filter(it => it.type !== "VECTOR").slice(0, COLUMNS).map(it => it.attribute);
  const command = ["FT.SEARCH", name, query, "RETURN", columns.length, ...columns, "LIMIT", from, PAGE, "DIALECT", 2];
  // A leader of an earlier release refuses that.
  const [reply] = await send([[...command, "HIGHLIGHT", "TAGS", TAG, TAG]], db);
  const [{ results, total_results: total }] = reply.error ? await run([command], db) : [reply];
  const rows = results.map(result => {
    const { id } = result, byName = columnsOf(result);
    return [button(label(id), () => showKey(id, db)), ...columns.map(it => marked(byName.get(label(it)) ?? ""))];
  });
  place.append(table(["key", ...columns.map(label)], rows), element("p", [
    element("span", `${rows.length ? `${number(from + 1)} to ${number(from + rows.length)} of ` : ""}${counted(total, "document")}`, "faint"),
    ...from ? [button("Previous page", () => search(name, query, db, from - PAGE))] : [],
    ...from + PAGE < total ? [button("Next page", () => search(name, query, db, from + PAGE))] : [],
  ], "buttons"));
}

function isInSight() {
  const { top, bottom } = $("indexing").getBoundingClientRect();
  return !document.hidden && bottom > 0 && top < innerHeight;
}

export async function startIndexes() {
  $("query-form").onsubmit = handler("query-error", () => search(JSON.parse($("index").value), $("query").value.trim() || "*", database, 0));
  // FT.INFO involves all shards, so it is repeated only while its result can be seen.
  for (let isFirst = true; ; isFirst = false) {
    try {
      if (isFirst || isInSight()) await show();
    } catch (error) {
      $("indexes").replaceChildren(element("p", error.message, "faint"));
      if (isDenied(error.message)) return;
    }
    await sleep(INTERVAL);
  }
}
