// sentinel.mjs ioredis|node-redis PORTS FILE: finds the master through Sentinel, and adds numbers to the set `numbers`
// until it is ended. Appends each acknowledged number to the file.
import { appendFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import Redis from "ioredis";
import { createSentinel } from "redis";

const [library, ports, file] = process.argv.slice(2);
const sentinels = ports.split(",").map((port) => ({ host: "127.0.0.1", port: Number(port) }));
const report = (error) => console.error(error.message);

async function connect() {
  if (library === "ioredis") {
    const client = new Redis({ sentinels, name: "mymaster", failoverDetector: true }).on("error", report);
    return (number) => client.sadd("numbers", number);
  }
  const client = await createSentinel({ name: "mymaster", sentinelRootNodes: sentinels }).on("error", report).connect();
  return (number) => client.sAdd("numbers", String(number));
}

const add = await connect();
for (let number = 0; ; number++) {
  await add(number).then(() => appendFileSync(file, `${number}\n`), report);
  await sleep(20);
}
