// node bullmq_sentinel.mjs SENTINELS DIRECTORY [drain]: an application that finds its server through Sentinel. It enqueues
// jobs faster than it runs them, and appends their ids to the files `enqueued` and `executed`. Some jobs are delayed, and
// some fail once. With `drain`, it enqueues none. SIGTERM lets running jobs end.
import { appendFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Queue, Worker } from "bullmq";

const [addresses, directory, drain] = process.argv.slice(2);
const sentinels = addresses.split(",").map((address) => address.split(":")).map(([host, port]) => ({ host, port: Number(port) }));
const connection = { sentinels, name: "mymaster", maxRetriesPerRequest: null };
const report = (error) => console.log(`${new Date().toISOString()} ${error}`);

const run = async (job) => {
  if (job.data % 7 === 0 && job.attemptsMade === 0) {
    throw new Error("the first attempt fails");
  }
  await sleep(drain ? 0 : 100);
  appendFileSync(`${directory}/executed`, `${job.id}\n`);
};
const queue = new Queue("orders", { connection }).on("error", report);
const worker = new Worker("orders", run, { connection }).on("error", report);

let isStopping = false;
process.on("SIGTERM", () => {
  isStopping = true;
});
for (let number = 0; !isStopping; number++) {
  if (!drain) {
    const job = await queue.add("order", number, { attempts: 2, delay: number % 5 === 0 ? 2000 : 0, priority: number % 3 });
    appendFileSync(`${directory}/enqueued`, `${job.id}\n`);
  }
  await sleep(30);
}
await worker.close();
await queue.close();
