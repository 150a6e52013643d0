// node bullmq_pauses.mjs PORT KEPT: runs jobs of a BullMQ queue with a {tag}, 50 at a time, until it is ended. Each
// completed job is replaced by a new one, and the last KEPT stay stored. For each line of input, it prints three
// figures of the time since the previous line: jobs per second, the longest pause between two jobs in ms, and errors.
import { createInterface } from "node:readline";
import { Queue, Worker } from "bullmq";

const CONCURRENCY = 50;
const BACKLOG = 200;
const [port, kept] = process.argv.slice(2).map(Number);
const options = { connection: { host: "127.0.0.1", port, maxRetriesPerRequest: null }, prefix: "{bull}" };
const newInterval = () => ({ start: performance.now(), last: performance.now(), jobs: 0, pause: 0, errors: 0 });
let interval = newInterval();

function report(error) {
  if (interval.errors++ === 0) console.error(error.message);
}

function endPause() {
  const now = performance.now();
  interval.pause = Math.max(interval.pause, now - interval.last);
  interval.last = now;
}

const queue = new Queue("pauses", { ...options, defaultJobOptions: { removeOnComplete: kept } }).on("error", report);
await queue.addBulk(Array.from({ length: BACKLOG }, () => ({ name: "nothing" })));
const worker = new Worker("pauses", async () => {}, { ...options, concurrency: CONCURRENCY }).on("error", report);
worker.on("completed", () => {
  endPause();
  interval.jobs++;
  queue.add("nothing").catch(report);
});

createInterface({ input: process.stdin }).on("line", () => {
  endPause();
  const { start, last, jobs, pause, errors } = interval;
  console.log(`${(1000 * jobs) / (last - start)} ${pause} ${errors}`);
  interval = newInterval();
});
