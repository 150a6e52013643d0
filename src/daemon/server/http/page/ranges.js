// Where the keys of a cluster are: in which ranges, and which writes cross shards.
import { $, SECOND, bytes, element, isDenied, label, number, report, sleep, table, update } from "./common.js";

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
  const [ranges, prefixes, crossings] = await report(["RANGES", "PREFIXES", "CROSSINGS"].map(it => ["CLUSTER", it]));
  const titles = ["prefix", "placement", "keys", "size"];
  update($("ranges"), table([...titles, "state"], ranges.map(it => [...size(it), state(it)])));
  update($("prefixes"), table([...titles, "crossings per second if spread", "advice"],
    prefixes.map(it => [...size(it), number(it.crossings_per_second), `${it.advice}: ${it.reason}`])));
  update($("crossings"), table(["prefix", "command or script", "per second"],
    crossings.map(it => [quoted(it.prefix), label(it.command), number(it.per_second)])));
  $("placement").hidden = false;
  return ranges.some(it => it.state !== "stable");
}

// Returns if the user may not read the reports.
export async function startRanges() {
  for (;;) {
    let pause = SECOND;
    try {
      if (!document.hidden) pause = await showReports() ? MOVING_INTERVAL : INTERVAL;
      $("placement-error").textContent = "";
    } catch (error) {
      $("placement").hidden = isDenied(error.message);
      if (isDenied(error.message)) return;
      [$("placement-error").textContent, pause] = [error.message, MOVING_INTERVAL];
    }
    await sleep(pause);
  }
}
