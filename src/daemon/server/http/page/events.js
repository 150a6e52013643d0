// The recent events of the cluster, and the state of its backups.
import { $, SECOND, bytes, duration, element, numbered, parts, table, update } from "./common.js";

const moment = unixSeconds => new Date(unixSeconds * SECOND).toLocaleString("en-GB", { dateStyle: "medium", timeStyle: "medium" });

export function showEvents(info) {
  const rows = numbered(info, "event").reverse().map(([id, text]) => {
    const { time, level } = parts(text);
    return [moment(time), element("span", info[`event${id}_text`], `level${level}`)];
  });
  update($("events"), table(["when", "event"], rows));
}

export function showBackups(info, findings) {
  const [age, ageMax, kept] = ["backup_age", "backup_max_age", "keep_history"].map(name => Number(info[`marline_${name}_seconds`]));
  const isLate = findings.some(it => it.kind === "backup" && it.level > 0);
  const latest = Number.isNaN(age) ? "none" : `begun ${duration(age)} ago`;
  const history = `keep-history is ${duration(kept)}; ${bytes(info.marline_history_bytes)} on this node`;
  const short = findings.filter(it => it.kind === "history").slice(0, 1).map(it => element("div", it.text, `level${it.level}`));
  const rows = [
    ["latest backup", element("span", isLate && age ? `${latest}: too old` : latest, isLate && "level1")],
    ["warning", ageMax ? `if none is younger than ${duration(ageMax)}` : "never: backup-max-age is not set"],
    ["history for restore --until", kept ? [history, ...short] : "none: keep-history is not set"],
    ...findings.filter(it => it.kind === "standby").map(it => ["standby site", element("span", it.text, it.level > 0 && `level${it.level}`)]),
  ];
  update($("backups"), rows.flatMap(([name, value]) => [element("dt", name), element("dd", value)]));
}
