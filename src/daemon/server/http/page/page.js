// The page of a node. Everything comes from commands, so it shows what the user may see.
import { addSamples, showCharts } from "./charts.js";
import {
  $, SECOND, bytes, counted, element, fields, isDenied, label, numbered, parts, post, send, sleep, table, time, update,
} from "./common.js";
import { startConsole } from "./console.js";
import { closeKey, showLock } from "./editor.js";
import { showBackups, showEvents } from "./events.js";
import { startIndexes } from "./indexes.js";
import { startJobs } from "./jobs.js";
import { startKeys } from "./keys.js";
import { showNodes } from "./nodes.js";
import { startRanges } from "./ranges.js";

const SILENCE = 5 * SECOND;
// Findings that the header shows without a click.
const FINDINGS = 4;

// The replies to the same commands, every second. The response has no end: each line is a round.
async function* watch(commands) {
  const controller = new AbortController();
  const response = await post("/v1/watch?readonly=true", commands, controller.signal);
  if (!response.ok) throw new Error((await response.json()).detail);
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  try {
    for (let text = ""; ;) {
      const timer = setTimeout(() => controller.abort(new Error("It is silent.")), SILENCE);
      const { done, value } = await reader.read();
      clearTimeout(timer);
      if (done) throw new Error("It has closed the connection.");
      const lines = (text + value).split("\n");
      text = lines.pop();
      for (const line of lines) yield JSON.parse(line);
    }
  } finally {
    controller.abort();
  }
}

const nodesOf = info => numbered(info, "node").map(([id, text]) => [id, parts(text)]);
const ownOf = nodes => nodes.find(([, node]) => node.is_this_node === "1");

// The worst first.
const findingsOf = info => numbered(info, "marline_finding").map(([id, facts]) =>
  ({ ...parts(facts), text: info[`marline_finding${id}_text`], fix: info[`marline_finding${id}_fix`] }));

function showVerdict(verdict, note, findings = []) {
  const items = findings.map(({ text, fix }) => element("li", [element("b", text), ` – ${fix}`]));
  // Notices are folded as well if they do not all fit.
  const shown = items.length <= FINDINGS ? items.length : Math.min(FINDINGS, findings.filter(it => it.level > 0).length);
  const [title, further] = $("further").children;
  update($("findings"), items.slice(0, shown));
  update(further, items.slice(shown));
  update(title, counted(items.length - shown, shown ? "further finding" : "notice"));
  $("further").hidden = shown === items.length;
  update($("verdict"), verdict);
  $("header").className = verdict.split(":")[0].toLowerCase();
  update($("note"), note);
  document.title = `${verdict.split(":")[0]} – Marline`;
}

let hasRanges = false;

function showState(text) {
  const info = fields(text), nodes = nodesOf(info), findings = findingsOf(info);
  const own = ownOf(nodes)?.[1].address ?? `port ${info.tcp_port}`;
  showVerdict(info.marline_verdict, `As seen by ${own}, Marline ${info.marline_version}`, findings);
  showNodes(nodes, findings, Number(info.marline_cluster_shards ?? info.marline_shards));
  showEvents(info);
  showBackups(info, findings);
  // The time of the node, which its history has too.
  addSamples(Math.floor(info.server_time_usec / 1e6), Object.fromEntries(nodes.filter(([, node]) => node.is_reachable === "1")), true);
  showCharts(nodes);
  // A standalone node has the number 0, and no ranges.
  if (!hasRanges && info.node0 === undefined) {
    hasRanges = true;
    startRanges();
  }
}

function showSlow(commands) {
  update($("slow"), table(["duration", "when", "command"], commands.map(([, at, us, args]) =>
    [time(us), new Date(at * SECOND).toLocaleTimeString(), args.map(label).join(" ").slice(0, 200)])));
}

function showClients(text) {
  const clients = (text.base64 ? atob(text.base64) : text).split("\n").filter(Boolean).map(line => parts(line, " ")).filter(client => !client.cmd?.startsWith("repl|"));
  clients.sort((a, b) => b["tot-mem"] - a["tot-mem"]);
  update($("clients"), table(["address", "user", "memory", "last command"],
    clients.slice(0, 8).map(client => [client.addr, client.user, bytes(client["tot-mem"]), client.cmd])));
}

function showLog(text) {
  const lines = numbered(fields(text), "line").map(([, line]) => line);
  update($("log"), lines.filter(line => !line.includes("audit:")).slice(-30).reverse().join("\n"));
}

// The commands of each second. `place` is the element for the error of a part that the page can do without.
let panels = [
  { command: ["INFO", "SERVER", "PERSISTENCE", "NODES", "EVENTS"], show: showState },
  { command: ["SLOWLOG", "GET", "8"], show: showSlow, place: "slow" },
  { command: ["CLIENT", "LIST"], show: showClients, place: "clients" },
  { command: ["INFO", "LOG"], show: showLog, place: "log" },
];

// Returns if a panel was denied, and is left out from now on.
async function follow() {
  for await (const replies of watch(panels.map(it => it.command))) {
    panels = panels.filter(({ show, place }, at) => {
      const { error } = replies[at];
      if (error && !place) throw new Error(error);
      if (error) update($(place), element("span", error, "faint"));
      else show(replies[at]);
      return !isDenied(error);
    });
    if (panels.length < replies.length) return;
  }
}

async function loadHistory() {
  const [past, state] = await send([["INFO", "HISTORY"], ["INFO", "NODES"]]);
  const [own] = ownOf(nodesOf(fields(state)));
  Object.entries(fields(past)).forEach(([second, text]) => addSamples(Number(second), { [own]: parts(text) }, false));
}

document.querySelectorAll(".scripted").forEach(part => { part.hidden = false; });
$("unlock").onchange = showLock;
showLock();
closeKey();
startKeys();
startIndexes();
startConsole();
startJobs();
// Without a history, the charts begin now.
await loadHistory().catch(() => {});
for (;;) {
  await follow().catch(error => showVerdict("Failing: this node does not answer", error.message));
  await sleep(SECOND);
}
