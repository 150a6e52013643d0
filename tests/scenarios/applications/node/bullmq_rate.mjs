// node bullmq_rate.mjs [SECONDS]: with SECONDS, adds jobs through BullMQ, 50 at a time, and prints how many per second;
// without, runs 50 at a time until it is ended. The jobs do nothing. REDIS_URL is the server.
import { Queue, Worker } from "bullmq";

const CONCURRENCY = 50;
const WARM_UP_SECONDS = 0.3;
const seconds = Number(process.argv[2]);
const { hostname, port } = new URL(process.env.REDIS_URL);
const connection = { host: hostname, port: Number(port), maxRetriesPerRequest: null };

async function addJobs(queue, seconds) {
  const start = performance.now();
  let count = 0;
  const add = async () => {
    while (performance.now() - start < 1000 * seconds) await queue.add("nothing", count++);
  };
  await Promise.all(Array.from({ length: CONCURRENCY }, add));
  return (1000 * count) / (performance.now() - start);
}

if (seconds) {
  const queue = new Queue("rate", { connection });
  await queue.waitUntilReady();
  await addJobs(queue, WARM_UP_SECONDS);
  console.log(await addJobs(queue, seconds));
  await queue.close();
} else {
  new Worker("rate", async () => {}, { connection, concurrency: CONCURRENCY }).on("error", console.error);
}
