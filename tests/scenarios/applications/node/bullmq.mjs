// node bullmq.mjs PORT [PID]: runs jobs of BullMQ. With PID, the process of a node, one of the jobs kills it.
// A failed assertion exits with 1.
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { Queue, QueueEvents, Worker } from "bullmq";

const [port, pid] = process.argv.slice(2).map(Number);
const connection = { port, maxRetriesPerRequest: null };
const numbers = (from, to) => Array.from({ length: to - from }, (_, i) => from + i);

async function returnsResults() {
  const [queue, events] = [new Queue("results", { connection }), new QueueEvents("results", { connection })];
  await events.waitUntilReady();
  const run = async (job) => {
    if (job.name === "flaky" && job.attemptsMade === 0) throw new Error("first attempt");
    return job.data * 2;
  };
  const worker = new Worker("results", run, { connection, concurrency: 5 });
  const jobs = await queue.addBulk(numbers(0, 50).map((data) => ({ name: "double", data })));
  jobs.push(await queue.add("flaky", 50, { attempts: 2 }));
  jobs.push(await queue.add("delayed", 51, { delay: 300 }));
  jobs.push(await queue.add("important", 52, { priority: 3 }));
  const results = await Promise.all(jobs.map((job) => job.waitUntilFinished(events, 20_000)));
  assert.deepEqual(results, numbers(0, 53).map((data) => data * 2));
  assert.equal(await queue.getCompletedCount(), 53);
  await Promise.all([worker.close(), events.close(), queue.close()]);
}

// A command without a reply fails, because it may have been executed: the job is added again.
async function add(queue, data) {
  for (;;) {
    try {
      return await queue.add("record", data);
    } catch {
      await sleep(50);
    }
  }
}

async function survivesAKilledNode() {
  const [queue, done] = [new Queue("kill", { connection }), new Set()];
  queue.on("error", () => {});
  const run = async (job) => {
    if (job.data === 50 && !done.has(50)) process.kill(pid, "SIGKILL");
    done.add(job.data);
  };
  const options = { connection, concurrency: 5, lockDuration: 2000, stalledInterval: 1000, maxStalledCount: 10 };
  const worker = new Worker("kill", run, options);
  worker.on("error", () => {});
  await Promise.all(numbers(0, 200).map((data) => add(queue, data)));
  while (!done.has(50)) await sleep(5);
  await Promise.all(numbers(200, 400).map((data) => add(queue, data)));
  for (const start = Date.now(); done.size < 400; await sleep(20)) {
    assert.ok(Date.now() - start < 90_000, `missing jobs: ${numbers(0, 400).filter((data) => !done.has(data))}`);
  }
}

await (pid ? survivesAKilledNode() : returnsResults());
process.exit(0);
