// The page of a node. Everything comes from commands, so it shows what the user may see.
import { addSamples, nodeColour, nodeName, showCharts } from "./charts.js";
import { $, SECOND, bytes, element, fields, label, number, parts, send, table, time } from "./common.js";
import { startConsole } from "./console.js";
import { closeKey, showLock } from "./editor.js";
import { startJobs } from "./jobs.js";
import { showDatabases, startKeys } from "./keys.js";
import { showShares, startRanges } from "./ranges.js";

const SILENCE = 5 * SECOND;
const STATE = [["INFO", "SERVER", "KEYSPACE", "NODES"], ["SLOWLOG", "GET", "8"], ["CLIENT", "LIST"], ["CLUSTER", "SLOTS"], ["INFO", "LOG"]];

// The replies to the same commands, every second. The response has no end: each line is a round.
async function* watch(commands) {
  const controller = new AbortController();
  const response = await fetch("/v1/watch?readonly=true", { method: "POST", body: JSON.stringify(commands), signal: controller.signal });
  if (!response.ok) throw new Error((await response.json()).detail);
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  for (let text = ""; ;) {
    const timer = setTimeout(() => controller.abort(new Error("It is silent.")), SILENCE);
    const { done, value } = await reader.read();
    clearTimeout(timer);
    if (done) throw new Error("It has closed the connection.");
    const lines = (text + value).split("\n");
    text = lines.pop();
    for (const line of lines) yield JSON.parse(line);
  }
}

// The fields of INFO whose names are a prefix and a number, by that number.
const numbered = (info, prefix) => Object.entries(info).filter(([name]) => new RegExp(`^${prefix}\\d+$`).test(name))
  .map(([name, text]) => [name.slice(prefix.length), text]);
const nodesOf = info => numbered(info, "node").map(([id, text]) => [id, parts(text)]);

// Each finding with its next step.
const findingsOf = info => numbered(info, "marline_finding").map(([id]) =>
  element("li", [element("b", info[`marline_finding${id}_text`]), ` – ${info[`marline_finding${id}_fix`]}`]));

function showVerdict(verdict, note, findings = []) {
  $("findings").replaceChildren(...findings);
  $("verdict").textContent = verdict;
  $("header").className = verdict.split(":")[0].toLowerCase();
  $("note").textContent = note;
  document.title = `${verdict.split(":")[0]} – Marline`;
}

function tile([id, node]) {
  const isUp = node.is_reachable === "1";
  const role = isUp ? (node.leads > 0 ? "leader" : "follower") : "not reachable";
  const rows = [["address", node.address]];
  if (isUp && node.commands !== undefined) {
    rows.push(["commands per second", number(node.commands)], ["latency, p99", time(node.p99_us)],
      ["memory of keys", bytes(node.memory)], ["clients", number(node.clients)]);
  }
  if (isUp && node.version !== undefined) {
    const limit = Number(node.memory_limit);
    const meter = Object.assign(element("meter"), { max: limit, high: node.evicts ? limit : 0.9 * limit, value: Number(node.used_memory) });
    rows.push(["memory", [`${bytes(node.used_memory)} of ${bytes(limit)}`, meter]]);
    if (node.disk_free) rows.push(["free disk space", bytes(node.disk_free)]);
    rows.push(["version", `${node.version} (${node.commit})`]);
  }
  if (node.zone) rows.push(["replicas", number(node.replicas)], ["zone", node.zone]);
  const list = element("dl", rows.flatMap(([name, value]) => [element("dt", name), element("dd", value)]));
  return element("article", [element("h2", [nodeName(id), element("span", role)]), list], isUp ? "tile" : "tile down");
}

function showSlots(slots, nodes) {
  $("slots").hidden = !Array.isArray(slots);
  if (!Array.isArray(slots)) return;
  const leaderOf = ([, , [host, port]]) => `${host}:${port}`;
  const colour = leader => nodeColour(nodes.find(([, node]) => node.address.replace(/[[\]]|@\d+$/g, "") === leader)?.[0] ?? 0);
  $("strip").replaceChildren(...slots.sort((a, b) => a[0] - b[0]).map(range => {
    const part = element("i", undefined, colour(leaderOf(range)));
    part.style.flex = range[1] - range[0] + 1;
    part.title = `slots ${range[0]} to ${range[1]}: ${leaderOf(range)}`;
    return part;
  }));
  const leaders = [...new Set(slots.map(leaderOf))].sort();
  $("legend").replaceChildren(...leaders.map(leader => element("span", [element("i", undefined, colour(leader)), leader])));
}

function showDetails(slow, clients, log) {
  $("slow").replaceChildren(table(["duration", "when", "command"], Array.isArray(slow) ? slow.map(([, at, us, args]) =>
    [time(us), new Date(at * SECOND).toLocaleTimeString(), args.map(label).join(" ").slice(0, 200)]) : []));
  const lines = typeof clients === "string" ? clients.split("\n").filter(Boolean) : [];
  const others = lines.map(line => parts(line, " ")).filter(client => !client.cmd.startsWith("repl|"));
  others.sort((a, b) => b["tot-mem"] - a["tot-mem"]);
  $("clients").replaceChildren(table(["address", "user", "memory", "last command"],
    others.slice(0, 8).map(client => [client.addr, client.user, bytes(client["tot-mem"]), client.cmd])));
  const events = log.error ? [log.error] : numbered(fields(log), "line").map(([, line]) => line);
  $("log").textContent = events.filter(line => !line.includes("audit:")).slice(-30).reverse().join("\n");
}

function show([text, slow, clients, slots, log]) {
  if (text.error) throw new Error(text.error);
  const info = fields(text), nodes = nodesOf(info);
  const counts = Object.fromEntries(numbered(info, "db").map(([index, text]) => [index, Number(parts(text).keys)]));
  const keys = Object.values(counts).reduce((sum, count) => sum + count, 0);
  showVerdict(info.marline_verdict, `${number(keys)} keys on this node, port ${info.tcp_port}; Marline ${info.marline_version}`, findingsOf(info));
  $("nodes").replaceChildren(...nodes.map(tile));
  showDatabases(counts);
  showSlots(slots, nodes);
  showShares(nodes);
  showDetails(slow, clients, log);
  // The time of the node, which its history has too.
  addSamples(Math.floor(info.server_time_usec / 1e6), Object.fromEntries(nodes.filter(([, node]) => node.is_reachable === "1")));
  showCharts(nodes.map(([id]) => id));
}

async function loadHistory() {
  const [past, state] = await send([["INFO", "HISTORY"], ["INFO", "NODES"]]);
  const [own] = nodesOf(fields(state)).find(([, node]) => node.is_this_node === "1");
  Object.entries(fields(past)).forEach(([second, text]) => addSamples(Number(second), { [own]: parts(text) }));
}

document.querySelectorAll(".scripted").forEach(part => { part.hidden = false; });
$("unlock").onchange = showLock;
showLock();
closeKey();
startKeys();
startConsole();
startJobs();
startRanges();
// Without a history, the charts begin now.
await loadHistory().catch(() => {});
for (;;) {
  try {
    for await (const replies of watch(STATE)) show(replies);
  } catch (error) {
    showVerdict("Failing: this node does not answer", error.message);
  }
  await new Promise(resolve => setTimeout(resolve, SECOND));
}
