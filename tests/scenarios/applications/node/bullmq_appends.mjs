// node bullmq_appends.mjs PORTS EXECUTED [ENQUEUED]: with ENQUEUED, enqueues numbered jobs through BullMQ until it is ended, and
// appends the number of each that was enqueued to that file; without, runs them: each appends its number to EXECUTED.
// PORTS: nodes of a cluster, such as 7001,7002; or one server.
import { appendFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Queue, Worker } from "bullmq";
import { Cluster, Redis } from "ioredis";

const [ports, executed, enqueued] = process.argv.slice(2);
const nodes = ports.split(",").map((port) => ({ host: "127.0.0.1", port: Number(port) }));
const options = { maxRetriesPerRequest: null };
const connection = nodes.length > 1 ? new Cluster(nodes, { redisOptions: options }) : new Redis({ ...nodes[0], ...options });
const prefix = nodes.length > 1 ? "{bull}" : "bull";
const report = (error) => console.log(`${new Date().toISOString()} ${error}`);
connection.on("error", report);
connection.on("reconnecting", () => report("reconnecting"));

if (enqueued) {
  const queue = new Queue("appends", { connection, prefix });
  queue.on("error", report);
  for (let number = 0; ; number++) {
    // Jobs are enqueued every 20 ms, however long one takes.
    queue.add("append", number).then(() => appendFileSync(enqueued, `${number}\n`), report);
    await sleep(20);
  }
} else {
  const ids = new Map();
  const run = async (job) => {
    // Another id shows that the job was enqueued twice.
    if (ids.has(job.data)) report(`job ${job.data} is repeated, with the ids ${ids.get(job.data)} and ${job.id}`);
    ids.set(job.data, job.id);
    appendFileSync(executed, `${job.data} ${Date.now() / 1000}\n`);
  };
  // A client of the nodes may lose a reply with its node. Its job runs again when the lock has expired.
  const recovery = nodes.length > 1 ? { lockDuration: 5000, stalledInterval: 5000, maxStalledCount: 10 } : {};
  new Worker("appends", run, { connection, prefix, concurrency: 5, ...recovery }).on("error", report);
}
