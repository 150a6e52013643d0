// The console. The server splits each line, so quotes mean what they mean on any connection.
import { $, columnsOf, element, label, number, run, send, table } from "./common.js";
import { database, selectDatabase } from "./keys.js";

const ENTRIES = 50, ROWS = 1000;
// Commands that may wait for their replies. A browser has six connections to a node, and the page needs the others.
const WAITING_MAX = 2;

const history = [];
let recalled = 0;
let waiting = 0;
// The lines since MULTI. A transaction ends with its request, so they are sent together with EXEC.
let queued = null;

// A reply as redis-cli shows it.
function shown(value) {
  const indented = (head, item) => head + shown(item).replaceAll("\n", `\n${" ".repeat(head.length)}`);
  if (value === null) return "(nil)";
  if (Array.isArray(value)) return value.map((item, at) => indented(`${at + 1}) `, item)).join("\n") || "(empty)";
  if (value instanceof Map) {
    return [...value].map(([name, item]) => indented(`${shown(name)}: `, item)).join("\n") || "(empty)";
  }
  if (value.error) return `(error) ${label(value.error)}`;
  return label(typeof value === "string" ? value.replaceAll("\r\n", "\n") : value);
}

// Runs a query again, and saves all of its rows as CSV in which texts stay texts for a spreadsheet.
async function download(query, database) {
  const [text] = await run([["SQL", `AS SPREADSHEET ${query}`]], database);
  const link = element("a");
  link.href = URL.createObjectURL(new Blob([text], { type: "text/csv" }));
  link.download = "result.csv";
  link.click();
  URL.revokeObjectURL(link.href);
}

function downloadButton(query, database) {
  const button = element("button", "Download for a spreadsheet"), problem = element("span", "", "error");
  button.onclick = () => download(query, database).then(() => "", error => error.message).then(text => { problem.textContent = text; });
  return element("div", [button, problem], "buttons");
}

// A table and the number of its rows.
function tableParts(titles, rows) {
  const cells = rows.slice(0, ROWS).map(row => row.map(cell => cell === null ? element("span", "NULL", "faint") : shown(cell)));
  const count = `${rows.length > ROWS ? `the first ${number(ROWS)} of ` : ""}${number(rows.length)} ${rows.length === 1 ? "row" : "rows"}`;
  return [table(titles.map(label), cells), element("p", count, "faint")];
}

// The first row has the names of the columns.
function sqlTable(line, [titles, ...rows]) {
  const query = /^\s*SQL\s+(?!TABLE\s)(\S.*)/is.exec(line)?.[1];
  return element("div", [...tableParts(titles, rows), ...query ? [downloadButton(query, database)] : []]);
}

// The rows of FT.AGGREGATE or FT.CURSOR READ; null for another reply. A row lacks the columns in which it has no value.
function aggregationTable(reply) {
  const [page, cursor] = Array.isArray(reply) ? reply : [reply];
  if (!(page instanceof Map)) return null;
  const rows = page.get("results").map(columnsOf);
  const titles = [...new Set(rows.flatMap(row => [...row.keys()]))];
  const notes = [...page.get("warning") ?? []];
  if (cursor) notes.push(`FT.CURSOR READ returns further rows of the cursor ${cursor}`);
  return element("div", [...tableParts(titles, rows.map(row => titles.map(it => row.get(it) ?? null))), ...notes.map(it => element("p", label(it)))]);
}

const words = line => line.replace(/["']/g, "").trim().toUpperCase().split(/\s+/);

// Follows a SELECT that has succeeded.
async function follow(line, reply) {
  const [name, index] = words(line);
  if (name === "SELECT" && reply === "OK") await selectDatabase(Number(index));
}

async function answer(line, signal) {
  const [name] = words(line), lines = queued;
  if (lines && name === "EXEC") {
    queued = null;
    const replies = await send(["MULTI", ...lines, line], database, signal);
    const results = replies.at(-1);
    for (const [at, it] of lines.entries()) await follow(it, results?.[at]);
    return replies.filter(reply => reply === results || reply?.error).map(shown).join("\n");
  }
  if (name === (lines ? "DISCARD" : "MULTI")) {
    queued = lines ? null : [];
    return "OK";
  }
  if (lines) {
    lines.push(line);
    return "QUEUED";
  }
  if (name === "WATCH") throw new Error("WATCH needs a connection of its own: use marline cli.");
  const [reply] = await send([line], database, signal);
  await follow(line, reply);
  if (["FT.AGGREGATE", "FT.CURSOR"].includes(name)) return aggregationTable(reply) ?? shown(reply);
  return ["SQL", "TABLE"].includes(name) && Array.isArray(reply?.[0]) ? sqlTable(line, reply) : shown(reply);
}

// The result of a line. Until it arrives, the prompt has a button that ends a blocking command.
async function awaitAnswer(line, prompt) {
  if (waiting === WAITING_MAX) return `Not sent: ${waiting} commands wait for their replies. Cancel one first.`;
  const controller = new AbortController();
  const cancel = element("button", "Cancel", "cancel");
  cancel.onclick = () => controller.abort(new Error("Cancelled. The command may have been executed."));
  prompt.append(cancel);
  waiting++;
  const result = await answer(line, controller.signal).catch(error => error.message);
  waiting--;
  cancel.remove();
  return result;
}

async function submit(event) {
  event.preventDefault();
  const line = $("command").value;
  if (!line.trim()) return;
  $("command").value = "";
  recalled = history.push(line);
  const prompt = element("pre", `${database ? `[${database}]` : ""}> ${line}`, "faint");
  const entry = element("div", prompt);
  $("output").prepend(entry);
  const oldest = $("output").children[ENTRIES];
  if (!oldest?.querySelector(".cancel")) oldest?.remove();
  const result = await awaitAnswer(line, prompt);
  entry.append(typeof result === "string" ? element("pre", result) : result);
}

export function startConsole() {
  $("console").onsubmit = submit;
  $("command").onkeydown = event => {
    const step = { ArrowUp: -1, ArrowDown: 1 }[event.key];
    if (!step) return;
    event.preventDefault();
    recalled = Math.min(Math.max(recalled + step, 0), history.length);
    $("command").value = history[recalled] ?? "";
  };
}
