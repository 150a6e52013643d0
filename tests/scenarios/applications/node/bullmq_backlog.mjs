// node bullmq_backlog.mjs PORT COUNT GATE: adds numbered jobs through BullMQ, then runs them until it is ended. No job
// finishes before the file GATE exists. Prints "started NUMBER", "executed NUMBER" and "error TEXT".
import { existsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Queue, Worker } from "bullmq";

const [port, count, gate] = process.argv.slice(2);
const connection = { host: "127.0.0.1", port: Number(port), maxRetriesPerRequest: null };
const report = (error) => console.log(`error ${error.message}`);

// BullMQ counts a rejected completion as a failed attempt, if the server accepts that a moment later.
const queue = new Queue("backlog", { connection, defaultJobOptions: { attempts: 1000 } });
queue.on("error", report);
await queue.addBulk(Array.from({ length: Number(count) }, (_, data) => ({ name: "print", data })));

async function run(job) {
  console.log(`started ${job.data}`);
  while (!existsSync(gate)) await sleep(10);
  console.log(`executed ${job.data}`);
}

// A job whose completion was rejected runs again when its lock has expired.
const recovery = { lockDuration: 1000, stalledInterval: 500, maxStalledCount: 1000, runRetryDelay: 50 };
new Worker("backlog", run, { connection, concurrency: 5, ...recovery }).on("error", report);
