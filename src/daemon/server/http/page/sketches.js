// Filters and sketches. They store no elements, so the page shows their parameters and estimates, and asks for items.
import { element, expandable, handler, label, number, report, table } from "./common.js";

const ROWS = 100;
const QUANTILES = [[0, "minimum"], [0.25, "p25"], [0.5, "median"], [0.75, "p75"], [0.9, "p90"], [0.99, "p99"], [0.999, "p99.9"], [1, "maximum"]];

// Without an observation, the estimates of a t-digest are "nan".
const figure = value => typeof value === "number" ? value.toLocaleString("en", { maximumSignificantDigits: Number.isInteger(value) ? 21 : 6 }) : label(value);
const rows = (titles, cells) => element("div", table(titles, cells), "rows");

async function topItems(ask) {
  const items = await ask("TOPK.LIST", "WITHCOUNT"), count = items.length / 2;
  const cells = Array.from({ length: Math.min(count, ROWS) }, (_, at) =>
    [expandable(items[2 * at]), number(items[2 * at + 1])]);
  return [rows(["item", "estimated count"], cells), ...count > ROWS ? [element("p", `the first ${ROWS} of ${number(count)} items`, "faint")] : []];
}

async function quantiles(ask, info) {
  if (!info.Observations) return [];
  const values = await ask("TDIGEST.QUANTILE", ...QUANTILES.map(([fraction]) => fraction));
  return [rows(["quantile", "estimated value"], QUANTILES.map(([, name], at) => [name, figure(values[at])]))];
}

const membership = found => found ? "probably added" : "not added";

// For each type: the command with its parameters, the one that asks for an input, the text of its reply, and its content.
export const SKETCHES = {
  bloom: { info: "BF.INFO", query: "BF.EXISTS", answer: membership },
  cuckoo: { info: "CF.INFO", query: "CF.EXISTS", answer: found => found ? "probably in the filter" : "not in the filter" },
  cms: { info: "CMS.INFO", query: "CMS.QUERY", answer: ([count]) => `counted at most ${figure(count)} times` },
  topk: { info: "TOPK.INFO", query: "TOPK.QUERY", answer: ([found]) => `${found ? "" : "not "}among the top items`, content: topItems },
  tdigest: {
    info: "TDIGEST.INFO", query: "TDIGEST.CDF", input: "value", content: quantiles,
    answer: ([share]) => typeof share === "number" ? `about ${number(100 * share)} % of the observations are lower` : "there are no observations",
  },
};

function queryForm(ask, { query, answer, input: name = "item" }) {
  const input = Object.assign(element("input"), { placeholder: name, ariaLabel: name, autocapitalize: "off", spellcheck: false });
  const result = element("output"), made = element("form", [input, element("button", "Look up"), result]);
  input.oninput = () => result.replaceChildren();
  made.onsubmit = handler("key-error", async () => {
    const asked = input.value, reply = await ask(query, asked);
    if (asked === input.value) result.replaceChildren(answer(reply));
  });
  return made;
}

export async function sketchParts({ key, database }, sketch) {
  const ask = async (name, ...words) => (await report([[name, key, ...words]], database))[0];
  const info = await ask(sketch.info);
  const parameters = Object.entries(info).map(([name, value]) => [name.toLowerCase(), value === null ? "none" : figure(value)]);
  return [queryForm(ask, sketch), ...await sketch.content?.(ask, info) ?? [], rows(["parameter", "value"], parameters)];
}
