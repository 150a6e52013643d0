// node counter.mjs ioredis|node-redis plain|cluster|sentinel PORTS: increments a counter of its own every 10 ms, with the
// library's defaults. Prints the time and the result of each command.
import { setTimeout as sleep } from "node:timers/promises";
import Redis from "ioredis";
import { createClient, createCluster, createSentinel } from "redis";

const [library, mode, list] = process.argv.slice(2);
const nodes = list.split(",").map((port) => ({ host: "127.0.0.1", port: Number(port) }));

const create = {
  ioredis: {
    plain: () => new Redis(nodes[0]),
    cluster: () => new Redis.Cluster(nodes),
    sentinel: () => new Redis({ sentinels: nodes, name: "mymaster" }),
  },
  "node-redis": {
    plain: () => createClient({ socket: nodes[0] }),
    cluster: () => createCluster({ rootNodes: nodes.map((socket) => ({ socket })), useReplicas: true }),
    sentinel: () => createSentinel({ name: "mymaster", sentinelRootNodes: nodes }),
  },
};

const client = create[library][mode]().on("error", () => {});
if (library === "node-redis") await client.connect();
for (;;) {
  const result = await client.incr(`counter:${process.pid}`).catch((error) => `error ${JSON.stringify(error.message)}`);
  console.log(Date.now() / 1000, result);
  await sleep(10);
}
