// Charts of the last 15 minutes. A small cluster has a line for each node; a large one has the node of the page, the
// median and the highest value. A node stores only its own history: the other lines begin when the page is opened.
/* global uPlot */
import { $, bytes, element, number, time } from "./common.js";

const SECONDS = 900, HEIGHT = 150, COLOURS = 6;
// Distances between the values of an axis.
const DECIMAL = Array.from({ length: 13 }, (_, power) => [1, 2, 5].map(digit => digit * 10 ** power)).flat();
const BINARY = Array.from({ length: 50 }, (_, power) => 2 ** power);
const PLANS = [
  ["Commands per second", "commands", number, DECIMAL],
  ["Latency, p50", "p50_us", time, DECIMAL],
  ["Latency, p99", "p99_us", time, DECIMAL],
  ["Memory of keys", "memory", bytes, BINARY],
  ["Clients", "clients", number, DECIMAL],
  ["Replication lag in log entries", "lag", number, DECIMAL],
];

// For each second, the samples by the id of their node. Those from the history of one node are not complete.
const history = [];
// A line has a label, and a function that returns the value of a field in a second.
let lines = [], charts = [];

const valueIn = (sample, field) => sample?.[field] === undefined ? null : Number(sample[field]);

// The value at this fraction of the nodes, in ascending order.
const quantile = fraction => (moment, field) => {
  if (!moment.isComplete) return null;
  const values = moment.sorted[field] ??= Object.values(moment.samples).map(it => valueIn(it, field)).filter(it => it !== null).sort((a, b) => a - b);
  return values[Math.round(fraction * (values.length - 1))] ?? null;
};

function linesOf(nodes) {
  const ofNode = ([id, node]) => ({ label: node.address, value: ({ samples }, field) => valueIn(samples[id], field) });
  if (nodes.length <= COLOURS) return nodes.map(ofNode);
  const own = nodes.filter(([, node]) => node.is_this_node === "1").map(ofNode);
  return [...own, { label: "highest of all nodes", value: quantile(1) }, { label: "median", value: quantile(0.5) }];
}

export function addSamples(second, samples, isComplete) {
  if (history.at(-1)?.second >= second) return;
  history.push({ second, samples, isComplete, sorted: {} });
  while (history[0].second <= second - SECONDS) history.shift();
}

// At most four steps up to a round value.
function ticks(most, steps) {
  const step = steps.find(step => 4 * step >= most) ?? most;
  return Array.from({ length: Math.max(Math.ceil(most / step), 1) + 1 }, (_, at) => at * step);
}

function create([, field, format, steps], box) {
  const style = getComputedStyle(document.documentElement);
  const colour = name => style.getPropertyValue(`--${name}`).trim();
  const axis = { stroke: colour("faint"), grid: { stroke: colour("line"), width: 1 }, ticks: { show: false } };
  const clock = (second, step) => new Date(second * 1000).toLocaleTimeString("en-GB", { timeStyle: step < 60 ? "medium" : "short" });
  const data = () => [history.map(it => it.second), ...lines.map(line => history.map(it => line.value(it, field)))];
  const size = () => ({ width: box.clientWidth - 32, height: HEIGHT });
  const chart = new uPlot({
    ...size(), cursor: { drag: { x: false }, points: { size: 6 } }, legend: { show: false },
    axes: [
      { ...axis, size: 28, space: 75, values: (_, seconds, __, ___, step) => seconds.map(second => clock(second, step)) },
      { ...axis, size: 66, splits: (_, __, ___, most) => ticks(most, steps), values: (_, values) => values.map(value => format(value)) },
    ],
    scales: {
      x: { range: (_, first, last) => [Math.min(first, last - 60), last] },
      y: { range: (_, __, most) => [0, ticks(most ?? 0, steps).at(-1)] },
    },
    series: [{}, ...lines.map(({ label }, at) => ({ label, stroke: colour(`colour${at}`), width: 1.5, points: { show: false } }))],
  }, data(), box);
  return { chart, data, size };
}

function createAll() {
  charts.forEach(({ chart }) => chart.destroy());
  // The width of a box depends on the number of boxes, so all exist before the first is measured.
  const boxes = PLANS.map(([title]) => element("div", element("h2", title)));
  $("charts").replaceChildren(...boxes);
  charts = PLANS.map((plan, at) => create(plan, boxes[at]));
  $("lines").replaceChildren(...lines.map(({ label }, at) => element("span", [element("i", undefined, `colour${at}`), label])));
}

export function showCharts(nodes) {
  const before = lines;
  lines = linesOf(nodes);
  const isSame = String(lines.map(it => it.label)) === String(before.map(it => it.label));
  if (isSame) charts.forEach(({ chart, data }) => chart.setData(data()));
  else createAll();
}

// The width also changes without the window, when a scroll bar appears.
new ResizeObserver(() => charts.forEach(({ chart, size }) => chart.setSize(size()))).observe($("charts"));
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", createAll);
