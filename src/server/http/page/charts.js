// Charts of the last 15 minutes, with a line for each node. A node stores only its own history: the lines of the
// others begin when the page is opened.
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

// For each second, the samples by the id of their node.
const history = [];
let nodes = [], charts = [];

export const nodeName = id => id === "0" ? "This node" : `Node ${id}`;
export const nodeColour = id => `colour${Math.max(Number(id) - 1, 0) % COLOURS}`;

export function addSamples(second, samples) {
  if (history.at(-1)?.second >= second) return;
  history.push({ second, samples });
  while (history[0].second <= second - SECONDS) history.shift();
}

// At most four steps up to a round value.
function ticks(most, steps) {
  const step = steps.find(step => 4 * step >= most) ?? most;
  return Array.from({ length: Math.max(Math.ceil(most / step), 1) + 1 }, (_, at) => at * step);
}

function create([title, field, format, steps]) {
  const style = getComputedStyle(document.documentElement);
  const colour = name => style.getPropertyValue(`--${name}`).trim();
  const axis = { stroke: colour("faint"), grid: { stroke: colour("line"), width: 1 }, ticks: { show: false } };
  const clock = (second, step) => new Date(second * 1000).toLocaleTimeString("en-GB", { timeStyle: step < 60 ? "medium" : "short" });
  const box = element("div", element("h2", title));
  $("charts").append(box);
  const data = () => [history.map(it => it.second), ...nodes.map(id => history.map(({ samples }) =>
    samples[id]?.[field] === undefined ? null : Number(samples[id][field])))];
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
    series: [{}, ...nodes.map(id => ({ label: nodeName(id), stroke: colour(nodeColour(id)), width: 1.5, points: { show: false } }))],
  }, data(), box);
  return { chart, data, size };
}

function createAll() {
  charts.forEach(({ chart }) => chart.destroy());
  $("charts").replaceChildren();
  charts = PLANS.map(create);
  $("lines").replaceChildren(...nodes.map(id => element("span", [element("i", undefined, nodeColour(id)), nodeName(id)])));
}

export function showCharts(ids) {
  const isSame = String(ids) === String(nodes);
  nodes = ids;
  if (isSame) charts.forEach(({ chart, data }) => chart.setData(data()));
  else createAll();
}

addEventListener("resize", () => charts.forEach(({ chart, size }) => chart.setSize(size())));
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", createAll);
