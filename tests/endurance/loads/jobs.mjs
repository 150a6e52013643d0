// node jobs.mjs PACKAGES PORT LOGIN: enqueues and runs jobs with BullMQ, and prints a line for each event.
// PACKAGES: the directory with node_modules. LOGIN: a file with "USER PASSWORD". If it changes, the program replaces its
// connections, as a deployment does. If it is empty, no further jobs are enqueued.
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { setTimeout as sleep } from "node:timers/promises";

const [packages, port, file] = process.argv.slice(2);
const { Queue, Worker } = createRequire(`${packages}/`)("bullmq");
const report = (error) => console.log(`error ${String(error).replaceAll("\n", " ")}`);

function retryStrategy() {
  console.log("disconnect");
  return 500;
}

async function run(job) {
  console.log(`executed ${job.data.number}`);
  // A few jobs run long enough for their locks to be renewed.
  await sleep(job.data.number % 100 ? 5 : 3000);
}

function open(login) {
  const [username, password] = login.split(" ");
  const connection = { host: "127.0.0.1", port: Number(port), username, password, retryStrategy };
  const kept = { count: 200 };
  const defaultJobOptions = { removeOnComplete: kept, removeOnFail: kept };
  const queue = new Queue("mail", { connection, defaultJobOptions, streams: { events: { maxLen: 1000 } } });
  // A lock has a time to live, so volatile-lru may evict it. Frequent renewals keep it hot.
  const worker = new Worker("mail", run, { connection, concurrency: 5, lockRenewTime: 1000, drainDelay: 60 });
  return { queue: queue.on("error", report), worker: worker.on("error", report) };
}

let login, queue, worker;
for (let number = 0; ; number++) {
  const wanted = readFileSync(file, "utf8");
  if (wanted !== login) {
    if (wanted) {
      await Promise.all([queue?.close(), worker?.close()]);
      ({ queue, worker } = open(wanted));
    }
    login = wanted;
    console.log(`login ${login}`);
  }
  if (login) {
    await queue.add("send", { number, text: "x".repeat(1000) }).then(() => console.log(`enqueued ${number}`), report);
  }
  await sleep(100);
}
