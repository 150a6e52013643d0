// Where the keys of a cluster are: on which nodes, in which ranges, and which writes cross shards.
import { nodeName } from "./charts.js";
import { $, SECOND, bytes, element, label, number, run, table } from "./common.js";

// Each report samples keys, so they are frequent only during a move.
const INTERVAL = 10 * SECOND, MOVING_INTERVAL = 2 * SECOND;

const quoted = prefix => `"${label(prefix)}"`;
const size = row => [quoted(row.prefix), row.placement, number(row.keys), bytes(row.bytes)];

function state(range) {
  const bar = Object.assign(element("progress"), { max: 100, value: range.progress });
  const text = range.state + (range.reason ? `: ${range.reason}` : "");
  return ["moving", "paused"].includes(range.state) ? [bar, ` ${range.progress} % ${text}`] : text;
}

// Returns whether a move is pending.
async function showReports() {
  const [ranges, prefixes, crossings] = await run(["RANGES", "PREFIXES", "CROSSINGS"].map(it => ["CLUSTER", it]));
  const titles = ["prefix", "placement", "keys", "size"];
  $("ranges").replaceChildren(table([...titles, "state"], ranges.map(it => [...size(it), state(it)])));
  $("prefixes").replaceChildren(table([...titles, "crossings per second if spread", "advice"],
    prefixes.map(it => [...size(it), number(it.crossings_per_second), `${it.advice}: ${it.reason}`])));
  $("crossings").replaceChildren(table(["prefix", "command or script", "per second"],
    crossings.map(it => [quoted(it.prefix), label(it.command), number(it.per_second)])));
  $("reports").hidden = false;
  return ranges.some(it => it.state !== "stable");
}

// A standalone node has the number 0.
export function showShares(nodes) {
  $("placement").hidden = nodes.some(([id]) => id === "0");
  const max = Math.max(1, ...nodes.map(([, node]) => Number(node.memory ?? 0)));
  const share = node => [Object.assign(element("meter"), { max, value: Number(node.memory ?? 0) }), ` ${bytes(node.memory)}`];
  $("shares").replaceChildren(table(["node", "shards", "leads", "memory of keys"],
    nodes.map(([id, node]) => [nodeName(id), number(node.replicas), number(node.leads), share(node)])));
}

export async function startRanges() {
  for (;;) {
    let pause = SECOND;
    try {
      if (!document.hidden && !$("placement").hidden) pause = await showReports() ? MOVING_INTERVAL : INTERVAL;
      $("placement-error").textContent = "";
    } catch (error) {
      // Each further attempt would be logged as a denial.
      if (error.message.includes("NOPERM")) return;
      [$("placement-error").textContent, pause] = [error.message, MOVING_INTERVAL];
    }
    await new Promise(resolve => setTimeout(resolve, pause));
  }
}
