// The table of the nodes, with a filter and an order, and the totals of the cluster.
import { $, bytes, counted, element, number, time, update } from "./common.js";

const isUp = node => node.is_reachable === "1";
const sum = (nodes, field) => nodes.reduce((all, node) => all + Number(node[field] ?? 0), 0);
const usedShare = node => node.used_memory / node.memory_limit;

// A column of a figure that a node reports. The last report of an unreachable node is out of date.
function figure(title, field, format, hint) {
  const value = node => isUp(node) && node[field] !== undefined ? Number(node[field]) : -1;
  return { title, hint, isFigure: true, value, cell: node => value(node) < 0 ? "" : format(value(node), node) };
}

function memory(used, node) {
  const max = Number(node.memory_limit), high = node.evicts || node.spill_room ? max : 0.9 * max;
  const cold = node.cold_bytes ? `, and ${bytes(Number(node.cold_bytes))} on disk` : "";
  return [`${bytes(used)} of ${bytes(max)}${cold}`, Object.assign(element("meter"), { max, high, value: used })];
}

function state(node) {
  const kinds = [...new Set(node.findings.filter(it => it.level > 0).map(it => it.kind))];
  if (!isUp(node)) return "not reachable";
  return kinds.join(", ") || (node.findings.some(it => it.kind === "idle") ? "idle" : "ok");
}

const levelOf = node => Math.max(isUp(node) ? 0 : 1, ...node.findings.map(it => it.level));
const text = (title, cell) => ({ title, value: cell, cell });

// `value` orders the rows. Figures and states begin with the highest value.
const STATE = { title: "state", value: levelOf, cell: node => element("span", state(node), `level${levelOf(node)}`), isDescending: true };
const COLUMNS = [
  text("address", node => node.address),
  STATE,
  text("zone", node => node.zone ?? ""),
  figure("leads", "leads", (leads, node) => `${leads} of ${node.replicas ?? leads}`, "The shards that it leads, of those of which it has a replica"),
  figure("keys", "keys", number, "The keys of all its replicas"),
  figure("commands/s", "commands", number, "Of the clients that are connected to it"),
  figure("p99", "p99_us", time, "Latency of requests in the last second"),
  figure("clients", "clients", number),
  { ...figure("memory", "used_memory", memory), value: node => isUp(node) && usedShare(node) || -1 },
  figure("free disk", "disk_free", bytes),
  text("version", node => node.version ?? ""),
];

const collator = new Intl.Collator("en", { numeric: true });
const body = element("tbody");
let nodes = [], order = { column: STATE, isDescending: true };

function compare(a, b) {
  const [first, second] = [a, b].map(order.column.value);
  const difference = typeof first === "string" ? collator.compare(first, second) : first - second;
  return (order.isDescending ? -difference : difference) || collator.compare(a.address, b.address);
}

function row(node) {
  const made = element("tr", COLUMNS.map(column => element("td", column.cell(node), column.isFigure && "figure")));
  made.firstChild.title = node.id === "0" ? "a standalone node" : `node ${node.id}`;
  made.lastChild.title = `commit ${node.commit ?? "unknown"}`;
  return made;
}

// Updates each cell alone, so that the figures go on while an address is selected.
function showRows() {
  const wanted = $("filter").value.trim().toLowerCase();
  const matches = node => `${node.address} ${node.zone ?? ""} ${state(node)}`.toLowerCase().includes(wanted);
  const rows = nodes.filter(matches).sort(compare).map(row);
  const addresses = all => String([...all].map(it => it.cells[0].textContent));
  if (addresses(rows) !== addresses(body.rows)) return update(body, rows);
  rows.forEach((it, at) => [...it.cells].forEach((cell, column) => {
    const old = body.rows[at].cells[column];
    old.title = cell.title;
    update(old, [...cell.childNodes]);
  }));
}

function showHead() {
  const head = element("thead", element("tr", COLUMNS.map((column, at) => {
    const button = element("button", column.title), cell = element("th", button, column.isFigure && "figure");
    if (column.hint) cell.title = column.hint;
    if (column === order.column) cell.ariaSort = order.isDescending ? "descending" : "ascending";
    button.onclick = () => {
      order = { column, isDescending: column === order.column ? !order.isDescending : Boolean(column.isFigure || column.isDescending) };
      showHead();
      showRows();
      $("nodes").querySelectorAll("th button")[at].focus();
    };
    return cell;
  })));
  $("nodes").replaceChildren(element("table", [head, body]));
}

// Each key is counted by the leader of its shard. The total is unknown while a shard has none, or two.
function keysText(reachable, shards) {
  const led = sum(reachable, "led_shards"), keys = counted(sum(reachable, "led_keys"), "key");
  return led === shards ? keys : led < shards ? `${keys} in ${led} of ${counted(shards, "shard")}` : "leaders are changing";
}

// `members`: pairs of an id and the fields of INFO NODES.
export function showNodes(members, findings, shards) {
  const byNode = Map.groupBy(findings, it => it.node);
  nodes = members.map(([id, node]) => ({ ...node, id, findings: byNode.get(id) ?? [] }));
  const reachable = nodes.filter(isUp), down = nodes.length - reachable.length;
  const size = `${counted(nodes.length, "node")}${down ? `, ${down} not reachable` : ""}`;
  const load = `${counted(sum(reachable, "commands"), "command")} per second`;
  update($("totals"), [size, keysText(reachable, shards), load].join(" · "));
  $("filter").hidden = nodes.length === 1;
  if (!body.isConnected) showHead();
  showRows();
}

$("filter").oninput = showRows;
