// node finished_jobs.mjs PACKAGES PORT COUNT: enqueues so many jobs of 1 kB with BullMQ, runs them, and keeps them all.
// PACKAGES: the directory with node_modules.
import { createHash } from "node:crypto";
import { createRequire } from "node:module";
import { setTimeout as sleep } from "node:timers/promises";

const BATCH = 500;
const WAITING_MAX = 5000;

// The default report has all arguments of the command after the error.
process.on("uncaughtException", (error) => {
  console.error(String(error));
  process.exit(1);
});

const [packages, port, count] = process.argv.slice(2);
const { Queue, Worker } = createRequire(`${packages}/`)("bullmq");
const connection = { host: "127.0.0.1", port: Number(port) };
const queue = new Queue("done", { connection });
const worker = new Worker("done", async (job) => Number(job.name), { connection, concurrency: 200 });

function job(number) {
  const text = createHash("shake256", { outputLength: 500 }).update(`job ${number}`).digest("hex");
  return { name: String(number), data: text, opts: { jobId: `j${number}` } };
}

for (let start = 0; start < count; start += BATCH) {
  while ((await queue.getWaitingCount()) > WAITING_MAX) await sleep(20);
  await queue.addBulk(Array.from({ length: Math.min(BATCH, count - start) }, (_, at) => job(start + at)));
}
while ((await queue.getCompletedCount()) < count) await sleep(100);
await Promise.all([worker.close(), queue.close()]);
