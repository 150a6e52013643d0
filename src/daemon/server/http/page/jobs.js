// Jobs and workers, read from the keys that src/programs/jobs/queue.rs describes.
import {
  $, SECOND, duration, element, isDenied, label, number, record, report, scan, send, sleep, table, update,
} from "./common.js";

const JOBS = 20, INTERVAL = 2 * SECOND, SILENCE = 10 * SECOND, TASKS = "marline:tasks:";

// An id is PROGRAM-SUFFIX@OWNER, or for the default user PROGRAM-SUFFIX.
const programOf = id => id.replace(/-[^-@]*(@.*)?$/, "");
const prefixOf = id => id.includes("@") ? `marline:user:${id.slice(id.indexOf("@") + 1)}:` : "marline:";

// As `marline jobs` reports it.
function state(job) {
  const [tasks, done, failed] = [job.tasks, job.done, job.failed].map(Number);
  if (job.state !== "running") return label(job.state);
  if (!job.planned) return "starting";
  return done === tasks ? "finished" : done + failed === tasks ? "failed" : "running";
}

function jobRow([id, job]) {
  const bar = Object.assign(element("progress"), { max: Number(job.tasks) || 1, value: Number(job.done) || 0 });
  const age = duration((Date.now() - job.created) / SECOND);
  return [id, state(job), [bar, ` ${number(job.done)}/${number(job.tasks)}`], number(job.failed), age, label(job.input ?? "")];
}

// Each slot of a worker is a consumer HOST:PID:SLOT.
function workerRows(program, consumers) {
  const live = Array.isArray(consumers) ? consumers.filter(it => it.idle < SILENCE && it.name !== "retry") : [];
  const workers = Map.groupBy(live, it => label(it.name).replace(/:\d+$/, ""));
  return [...workers].map(([name, slots]) => [program, name, `${slots.filter(it => it.pending > 0).length} of ${slots.length}`]);
}

async function show(programs) {
  const [created] = await report([["HGETALL", "marline:jobs"]]);
  const ids = Object.keys(created).sort((a, b) => created[b] - created[a]).slice(0, JOBS);
  ids.forEach(id => programs.add(programOf(id)));
  const jobs = await report(ids.map(id => ["HGETALL", `${prefixOf(id)}job:{${programOf(id)}}:${id}`]));
  const names = [...programs].sort();
  const consumers = record(await send(names.map(name => ["XINFO", "CONSUMERS", `${TASKS}{${name}}`, "workers"])));
  const rows = ids.map((id, at) => [id, jobs[at]]).filter(([, job]) => job.state).map(jobRow);
  update($("jobs"), table(["job", "state", "tasks", "failed", "age", "input"], rows));
  const workers = names.flatMap((name, at) => workerRows(name, consumers[at]));
  update($("workers"), table(["program", "worker", "busy slots"], workers));
}

export async function startJobs() {
  // Programs without a job are searched only once: that examines keys.
  const { keys } = await scan("0", ["MATCH", `${TASKS}{*}`], Infinity, 0).catch(() => ({ keys: [] }));
  const programs = new Set(keys.map(key => label(key).slice(TASKS.length + 1, -1)));
  for (;;) {
    try {
      if (!document.hidden) await show(programs);
    } catch (error) {
      update($("jobs"), element("p", error.message, "faint"));
      if (isDenied(error.message)) return;
    }
    await sleep(INTERVAL);
  }
}
