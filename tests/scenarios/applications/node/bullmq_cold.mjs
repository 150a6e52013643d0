// node bullmq_cold.mjs PORT add|list|promote|clean COUNT: one step of the life of so many delayed jobs.
// A failed assertion exits with 1.
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { Queue, Worker } from "bullmq";

const [port, step, count] = [Number(process.argv[2]), process.argv[3], Number(process.argv[4])];
const queue = new Queue("cold", { connection: { port } });
const job = () => ({ name: "job", data: randomBytes(1000).toString("hex"), opts: { delay: 100 } });

if (step === "add") {
  for (let added = 0; added < count; added += 100) await queue.addBulk(Array.from({ length: 100 }, job));
} else if (step === "list") {
  assert.equal((await queue.getJobs("delayed")).filter((it) => it.data.length === 2000).length, count);
} else if (step === "promote") {
  // A worker promotes a thousand jobs that are due, and takes one.
  const worker = new Worker("cold", null, { connection: { port, maxRetriesPerRequest: null } });
  while ((await queue.getDelayedCount()) > 0) assert.ok(await worker.getNextJob("token"));
  await worker.close(true);
} else {
  assert.equal((await queue.clean(0, 0, "wait")).length, count - (await queue.getActiveCount()));
}
await queue.close();
