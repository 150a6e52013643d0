// node bullmq_flows.mjs PORT ADDED DONE: adds and runs numbered flows of a parent and two children until it is ended.
// Appends the number of each to the files. Prints nothing but errors.
import { appendFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { FlowProducer, Worker } from "bullmq";
import { Redis } from "ioredis";

const [port, added, done] = process.argv.slice(2);
const report = (error) => console.log(String(error));
const connection = new Redis({ port: Number(port), maxRetriesPerRequest: null }).on("error", report);

async function finish(job) {
  const values = Object.values(await job.getChildrenValues());
  if (values.length !== 2) report(`flow ${job.data} has the results ${values}`);
  appendFileSync(done, `${job.data}\n`);
}
new Worker("parents", finish, { connection }).on("error", report);
new Worker("children", async (job) => job.name, { connection }).on("error", report);

const producer = new FlowProducer({ connection }).on("error", report);
for (let data = 1; ; data++) {
  const children = ["left", "right"].map((name) => ({ name, queueName: "children", data }));
  const flow = producer.add({ name: "parent", queueName: "parents", data, children });
  await flow.then(() => appendFileSync(added, `${data}\n`), report);
  await sleep(50);
}
