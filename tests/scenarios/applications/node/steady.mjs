// node steady.mjs LIBRARY MODE PORTS FILE PAUSE_MS [read]: increments 20 keys in turn until it is ended, or only reads
// them, with the library's defaults. Appends a line to the file after each command. Prints errors and wrong values.
// LIBRARY is ioredis or node-redis, MODE is plain, cluster or sentinel. While FILE.idle exists, it sends nothing.
import { appendFileSync, existsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import Redis from "ioredis";
import { createClient, createCluster, createSentinel } from "redis";

const [library, mode, list, file, pause, isReading] = process.argv.slice(2);
const nodes = list.split(",").map((port) => ({ host: "127.0.0.1", port: Number(port) }));
const create = {
  ioredis: {
    plain: () => new Redis(nodes[0]),
    cluster: () => new Redis.Cluster(nodes),
    sentinel: () => new Redis({ sentinels: nodes, name: "mymaster" }),
  },
  "node-redis": {
    plain: () => createClient({ socket: nodes[0] }),
    cluster: () => createCluster({ rootNodes: nodes.map((socket) => ({ socket })) }),
    sentinel: () => createSentinel({ name: "mymaster", sentinelRootNodes: nodes }),
  },
};
// In Sentinel mode, the libraries report each sentinel that has gone.
const client = create[library][mode]().on("error", (error) => mode === "sentinel" || console.log(error));
if (library === "node-redis") await client.connect();
// It sends commands again when the master changes: docs/reference/sentinel.md.
const mayRepeat = library === "node-redis" && mode === "sentinel" && !isReading;
const counts = new Map();

for (let number = 0; ; number++) {
  while (existsSync(`${file}.idle`)) await sleep(50);
  const key = `c:${file}:${number % 20}`;
  const expected = isReading ? null : (counts.get(key) ?? 0) + 1;
  const reply = await (isReading ? client.get(key) : client.incr(key)).catch((error) => error);
  const isRepeated = mayRepeat && reply > expected;
  if (reply !== expected && !isRepeated) console.log(key, reply, "instead of", expected);
  counts.set(key, isRepeated ? reply : expected);
  appendFileSync(file, "done\n");
  await sleep(Number(pause));
}
