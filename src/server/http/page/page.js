// The page of a node. Everything comes from commands, so it shows what the user may see.
"use strict";

const SECOND = 1000, SILENCE = 5 * SECOND, SAMPLES = 900;
const $ = id => document.getElementById(id);

function element(name, text, className) {
  const made = document.createElement(name);
  if (text !== undefined) made.textContent = text;
  if (className) made.className = className;
  return made;
}

async function run(commands) {
  const response = await fetch(`/v1/commands?readonly=${!$("unlock").checked}`, { method: "POST", body: JSON.stringify(commands) });
  const reply = await response.json();
  if (!response.ok) throw new Error(reply.detail + (reply.detail.endsWith("read-only") ? ': select "allow changes" first' : ""));
  return reply;
}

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

// A reply as people read it.
function shown(value) {
  if (value === null) return "(nil)";
  if (Array.isArray(value)) return value.map(shown).join("\n") || "(empty)";
  if (typeof value === "object") return value.error ? `(error) ${value.error}` : JSON.stringify(value, null, 1);
  return String(value);
}

const fields = text => Object.fromEntries(text.split(/\r?\n/).filter(line => line.includes(":"))
  .map(line => [line.slice(0, line.indexOf(":")), line.slice(line.indexOf(":") + 1)]));
const parts = text => Object.fromEntries(text.split(",").filter(Boolean).map(part => part.split("=")));
const number = value => Number(value || 0).toLocaleString("en", { maximumFractionDigits: 1 });

function bytes(value) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  let size = Number(value || 0), unit = 0;
  while (size >= 1024 && unit < units.length - 1) { size /= 1024; unit++; }
  return `${number(size)} ${units[unit]}`;
}

const time = us => us >= 1e6 ? `${number(us / 1e6)} s` : us >= 1e3 ? `${number(us / 1e3)} ms` : `${number(us)} µs`;

// Nodes and the verdict

function showVerdict(verdict, note) {
  $("verdict").textContent = verdict;
  $("header").className = verdict.split(":")[0].toLowerCase();
  $("note").textContent = note;
  document.title = `${verdict.split(":")[0]} – Marline`;
}

function tile(id, node) {
  const isUp = node.is_reachable === "1";
  const made = element("article", undefined, isUp ? "tile" : "tile down");
  const title = element("h2", id === "0" ? "This node" : `Node ${id}`);
  title.append(element("span", isUp ? (node.leads > 0 ? "leader" : "follower") : "not reachable"));
  const list = element("dl");
  const rows = [["address", node.address]];
  if (isUp && node.commands !== undefined) {
    rows.push(["commands per second", number(node.commands)], ["99 % take up to", time(node.p99_us)],
      ["memory of keys", bytes(node.memory)], ["clients", number(node.clients)]);
  }
  for (const [name, value] of rows) list.append(element("dt", name), element("dd", value));
  made.append(title, list);
  return made;
}

function showNodes(info) {
  const nodes = Object.entries(info).filter(([name]) => /^node\d+$/.test(name));
  $("nodes").replaceChildren(...nodes.map(([name, text]) => tile(name.slice(4), parts(text))));
}

// Charts

const history = { time: [], commands: [], p50_us: [], p99_us: [], p999_us: [], memory: [], clients: [], lag: [] };
let charts = [];

function addSample(second, sample) {
  if (history.time.at(-1) >= second) return;
  history.time.push(second);
  for (const name of Object.keys(history).slice(1)) history[name].push(Number(sample[name]));
  if (history.time.length > SAMPLES) Object.values(history).forEach(values => values.shift());
}

function createCharts() {
  const style = getComputedStyle(document.documentElement);
  const colour = name => style.getPropertyValue(name).trim();
  const axis = { stroke: colour("--faint"), grid: { stroke: colour("--line"), width: 1 }, ticks: { show: false } };
  const plans = [
    ["Commands per second", number, [["commands", "all", "--accent"]]],
    ["Time of a command", time, [["p50_us", "50 %", "--accent"], ["p99_us", "99 %", "--second"], ["p999_us", "99.9 %", "--third"]]],
    ["Memory of keys", bytes, [["memory", "used", "--accent"]]],
    ["Clients", number, [["clients", "open", "--accent"]]],
    ["Log entries that a replica lacks", number, [["lag", "entries", "--accent"]]],
  ];
  $("charts").replaceChildren();
  charts = plans.map(([title, format, lines]) => {
    const box = element("div");
    box.append(element("h2", title));
    $("charts").append(box);
    const width = () => box.clientWidth - 32;
    const chart = new uPlot({
      width: width(), height: 150, cursor: { points: { size: 6 } }, legend: { show: lines.length > 1, live: false },
      axes: [{ ...axis }, { ...axis, size: 70, values: (_, ticks) => ticks.map(format) }],
      scales: { y: { range: (_, least, most) => [0, Math.max(most, 1) * 1.1] } },
      series: [{}, ...lines.map(([, label, name]) => ({ label, stroke: colour(name), width: 1.5, points: { show: false } }))],
    }, [history.time, ...lines.map(([name]) => history[name])], box);
    return { update: () => chart.setData([history.time, ...lines.map(([name]) => history[name])]),
      resize: () => chart.setSize({ width: width(), height: 150 }) };
  });
}

// Slots, slow commands, clients, events

function showSlots(slots) {
  $("slots").hidden = !Array.isArray(slots);
  if (!Array.isArray(slots)) return;
  const leaders = [...new Set(slots.map(([, , [host, port]]) => `${host}:${port}`))].sort();
  const colour = leader => `leader${leaders.indexOf(leader) % 6}`;
  $("strip").replaceChildren(...slots.sort((a, b) => a[0] - b[0]).map(([from, to, [host, port]]) => {
    const part = element("i", undefined, colour(`${host}:${port}`));
    part.style.flex = to - from + 1;
    part.title = `slots ${from} to ${to}: ${host}:${port}`;
    return part;
  }));
  $("legend").replaceChildren(...leaders.map(leader => {
    const item = element("span");
    item.append(element("i", undefined, colour(leader)), leader);
    return item;
  }));
}

function showTable(id, titles, rows) {
  const line = (cells, kind) => {
    const made = element("tr");
    made.append(...cells.map(cell => element(kind, cell)));
    return made;
  };
  $(id).replaceChildren(rows.length ? line(titles, "th") : element("caption", "none"), ...rows.map(row => line(row, "td")));
}

function showDetails(slow, clients, info) {
  showTable("slow", ["took", "when", "command"], Array.isArray(slow) ? slow.map(([, at, us, args]) =>
    [time(us), new Date(at * SECOND).toLocaleTimeString(), args.map(shown).join(" ").slice(0, 200)]) : []);
  const lines = typeof clients === "string" ? clients.split("\n").filter(Boolean) : [];
  const all = lines.map(line => Object.fromEntries(line.split(" ").map(part => part.split("="))));
  const others = all.filter(client => !client.cmd.startsWith("repl|"));
  others.sort((a, b) => b["tot-mem"] - a["tot-mem"]);
  showTable("clients", ["address", "user", "memory", "last command"],
    others.slice(0, 8).map(client => [client.addr, client.user, bytes(client["tot-mem"]), client.cmd]));
  const log = Object.entries(info).filter(([name]) => /^line\d+$/.test(name)).map(([, line]) => line);
  $("log").textContent = log.filter(line => !line.includes("audit:")).slice(-30).reverse().join("\n");
}

const STATE = [["INFO", "SERVER", "KEYSPACE", "NODES"], ["SLOWLOG", "GET", "8"], ["CLIENT", "LIST"], ["CLUSTER", "SLOTS"], ["INFO", "LOG"]];

function show([text, slow, clients, slots, log]) {
  if (text.error) throw new Error(text.error);
  const info = fields(text);
  const databases = Object.entries(info).filter(([name]) => /^db\d+$/.test(name));
  const keys = databases.reduce((sum, [, value]) => sum + Number(parts(value).keys), 0);
  showVerdict(info.marline_verdict, `${number(keys)} keys on this node, port ${info.tcp_port}; Marline ${info.marline_version}`);
  showNodes(info);
  showSlots(slots);
  showDetails(slow, clients, log.error ? info : { ...info, ...fields(log) });
  const nodes = Object.entries(info).filter(([name]) => /^node\d+$/.test(name)).map(([, value]) => parts(value));
  const own = nodes.find(node => node.is_this_node === "1");
  // Only leaders know how far the others are.
  const lag = Math.max(...nodes.map(node => Number(node.lag || 0)));
  if (own) addSample(Math.floor(Date.now() / SECOND), { ...own, lag });
  charts.forEach(chart => chart.update());
}

// Keys

function showKeys(keys) {
  $("keys").replaceChildren(...keys.map(([key, size]) => {
    const item = element("li"), button = element("button");
    button.append(element("span", shown(key)), element("span", size === undefined ? "" : bytes(size)));
    button.onclick = () => openKey(key);
    item.append(button);
    return item;
  }));
  if (!keys.length) $("keys").append(element("li", "no keys"));
}

async function openKey(key) {
  const [value, ttl] = await run([["GET", key], ["TTL", key]]);
  $("editor").hidden = false;
  $("editor").key = key;
  $("key").textContent = shown(key);
  $("ttl").textContent = ttl > 0 ? `expires in ${number(ttl)} s` : ttl === -2 ? "does not exist" : "";
  $("value").value = value === null ? "" : shown(value);
  // Bytes that are not text would be changed.
  $("value").readOnly = typeof value === "object" && value !== null;
  showLock();
}

// Keys with a prefix: so many, if they are found among the first 50,000.
async function list(prefix, wanted) {
  let cursor = "0", keys = [];
  for (let page = 0; cursor !== null && page < 50 && keys.length < wanted; page++) {
    const query = new URLSearchParams({ prefix, cursor, limit: 1000 });
    const reply = await (await fetch(`/v1/keys?${query}`)).json();
    if (!reply.keys) throw new Error(reply.detail);
    keys = keys.concat(reply.keys);
    cursor = reply.cursor;
  }
  return keys;
}

async function listLargest(prefix) {
  const keys = await list(prefix, Infinity);
  const sizes = keys.length ? await run(keys.map(key => ["STRLEN", key])) : [];
  showKeys(keys.map((key, at) => [key, sizes[at]]).sort((a, b) => b[1] - a[1]).slice(0, 20));
}

// Commands

function showLock() {
  const isLocked = !$("unlock").checked;
  document.querySelectorAll(".change").forEach(button => { button.disabled = isLocked || $("value").readOnly; });
}

// Words, with quotes as in the line protocol.
const words = line => (line.match(/"(\\.|[^"\\])*"|'[^']*'|\S+/g) || []).map(word =>
  word[0] === '"' ? word.slice(1, -1).replace(/\\(.)/g, "$1") : word[0] === "'" ? word.slice(1, -1) : word);

async function runTyped(line) {
  const command = words(line);
  if (!command.length) return "";
  return shown((await run([command]))[0]);
}

function handle(event, action) {
  event.preventDefault();
  action().catch(error => { $("output").textContent = error.message; });
}

async function start() {
  for (const id of ["charts", "details", "events"]) $(id).hidden = false;
  $("search").onsubmit = event => handle(event, async () => showKeys((await list($("prefix").value, 100)).slice(0, 100).map(key => [key])));
  $("largest").onclick = event => handle(event, () => listLargest($("prefix").value));
  $("editor").onsubmit = event => handle(event, async () => {
    const [reply] = await run([["SET", $("editor").key, $("value").value, "KEEPTTL"]]);
    $("output").textContent = shown(reply);
  });
  $("delete").onclick = event => handle(event, async () => {
    $("output").textContent = shown((await run([["DEL", $("editor").key]]))[0]);
    await openKey($("editor").key);
  });
  $("console").onsubmit = event => handle(event, async () => { $("output").textContent = await runTyped($("command").value); });
  $("unlock").onchange = showLock;
  showLock();
  addEventListener("resize", () => charts.forEach(chart => chart.resize()));
  matchMedia("(prefers-color-scheme: dark)").addEventListener("change", createCharts);
  const [past] = await run([["INFO", "HISTORY"]]).catch(() => [""]);
  if (typeof past === "string") Object.entries(fields(past)).forEach(([second, text]) => addSample(Number(second), parts(text)));
  createCharts();
  for (;;) {
    try {
      for await (const replies of watch(STATE)) show(replies);
    } catch (error) {
      showVerdict("Failing: this node does not answer", error.message);
    }
    await new Promise(resolve => setTimeout(resolve, SECOND));
  }
}

start();
