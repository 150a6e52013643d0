// The indexes of the selected database.
import {
  $, SECOND, element, handler, isDenied, label, number, record, run, send, shortened, sleep, table, update,
} from "./common.js";
import { database } from "./keys.js";
import { search } from "./queries.js";

const INDEXES = 20, INTERVAL = 2 * SECOND;

// The database and the names of the choices, as JSON.
let listed = "";
// By database and name: the replies to FT.INFO that were denials.
const denied = new Map();

async function describe(name, db) {
  const id = JSON.stringify([db, name]);
  const [info] = denied.has(id) ? [denied.get(id)] : record(await send([["FT.INFO", name]], db));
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
  update($("indexes"), [table(["index", "keys", "fields", "documents", "state", "invalid keys"], rows), ...rest]);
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
      update($("indexes"), element("p", error.message, "faint"));
      if (isDenied(error.message)) return;
    }
    await sleep(INTERVAL);
  }
}
