// node cluster_restart.mjs ioredis|node-redis PORTS FILE: writes keys in cluster mode until it is ended, and appends a
// line to the file for every 20 of them. Prints nothing but the errors of commands.
import { appendFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import Redis from "ioredis";
import { createCluster } from "redis";

const [library, list, file] = process.argv.slice(2);
const ports = list.split(",").map(Number);

async function connect() {
  if (library === "ioredis") return new Redis.Cluster(ports.map((port) => ({ port }))).on("error", () => {});
  const cluster = createCluster({ rootNodes: ports.map((port) => ({ url: `redis://127.0.0.1:${port}` })) });
  await cluster.on("error", () => {}).connect();
  return cluster;
}

const client = await connect();
for (;;) {
  const writes = Array.from({ length: 20 }, (_, i) => client.set(`k${i}`, "v").catch((error) => console.log(error)));
  await Promise.all(writes);
  appendFileSync(file, "done\n");
  await sleep(20);
}
