// node growth.mjs PORT GATE: runs numbered jobs of BullMQ, and a rate limiter over one connection of ioredis, until
// the file GATE exists. Job 0 keeps its lock for all that time. Prints "enqueued NUMBER", "executed NUMBER",
// "limited NUMBER" for each round of the limiter, "error TEXT", and "done" when all jobs are completed.
import { existsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Queue, Worker } from "bullmq";
import { Redis } from "ioredis";

const USERS = 50;
const JOB_MS = 300;
const LIMITER = `
  local key, ms = KEYS[1], ARGV[1]
  local count = redis.call('INCR', key)
  if count == 1 then redis.call('PEXPIRE', key, ms) end
  return count`;
const [port, gate] = process.argv.slice(2);
const address = { host: "127.0.0.1", port: Number(port) };
const report = (error) => console.log(`error ${error}`);

function connect(options) {
  return new Redis({ ...address, ...options }).on("error", report).on("reconnecting", () => report("reconnecting"));
}

async function limit() {
  const client = connect();
  client.defineCommand("hit", { numberOfKeys: 1, lua: LIMITER });
  for (let round = 1; !existsSync(gate); round++) {
    const hit = async (_, user) => {
      const count = await client.hit(`limit:${user}`, 3_600_000);
      if (count !== round) report(`limit:${user} is ${count} after ${round} requests`);
    };
    const start = performance.now();
    await Promise.all(Array.from({ length: USERS }, hit)).catch(report);
    console.log(`limited ${round}`);
    // On a busy machine, it leaves time for the other clients.
    await sleep(Math.max(200, 2 * (performance.now() - start)));
  }
}

async function run(job) {
  await sleep(JOB_MS);
  while (job.data === 0 && !existsSync(gate)) await sleep(JOB_MS);
  console.log(`executed ${job.data}`);
}

async function work() {
  const options = { connection: connect({ maxRetriesPerRequest: null }), prefix: "{bull}" };
  const queue = new Queue("growth", { ...options, defaultJobOptions: { removeOnComplete: 500 } }).on("error", report);
  let [enqueued, completed] = [0, 0];
  // A lock is a key that expires. It is renewed so often that the policy has no reason to evict it.
  new Worker("growth", run, { ...options, concurrency: 10, lockRenewTime: 1000 })
    .on("error", report)
    .on("failed", (_, error) => report(error))
    .on("stalled", (id) => report(`job ${id} has stalled`))
    .on("lockRenewalFailed", (ids) => report(`the locks of the jobs ${ids} are lost`))
    .on("completed", () => completed++);
  while (!existsSync(gate)) {
    await queue.add("numbered", enqueued).catch(report);
    console.log(`enqueued ${enqueued++}`);
    await sleep(100);
  }
  while (completed < enqueued) await sleep(100);
}

await Promise.all([limit(), work()]);
console.log("done");
