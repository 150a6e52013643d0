// node notices.mjs KIND PORTS FILE: a cluster client of node-redis without an error listener, which any error ends.
// Appends a line to the file after each round of commands. KIND is default, replicas, subscriber, unsubscribed,
// lazy: it knows the replicas, but only writes and never connects to one,
// busy: its event loop often pauses, so that it reads the notices of several nodes together,
// or busy-subscriber: as busy, and each round ends only when all of its sharded subscriptions have got a message.
import { equal } from "node:assert/strict";
import { appendFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { createClient, createCluster } from "redis";

const [kind, ports, file] = process.argv.slice(2);
const rootNodes = ports.split(",").map((port) => ({ socket: { host: "127.0.0.1", port: Number(port) } }));
const isLazy = kind === "lazy";
const useReplicas = isLazy || kind === "replicas";
const client = await createCluster({ rootNodes, useReplicas, minimizeConnections: isLazy }).connect();
// A notice pauses the commands of the cluster client, which would hide a gap in its subscriptions.
const publisher = kind === "subscriber" && (await createClient(rootNodes[0]).connect());
const names = Array.from({ length: 12 }, (_, number) => `${kind}:${number}`);

if (kind === "subscriber" || kind === "unsubscribed") {
  for (const name of names) {
    let received = 0;
    await client.sSubscribe(name, (message) => {
      // The library would catch an exception.
      if (Number(message) !== received + 1) console.log(`${name} has got ${message} after ${received}`);
      received = Number(message);
    });
    if (kind === "unsubscribed") await client.sUnsubscribe(name);
  }
}

const latest = new Map();
if (kind === "busy-subscriber") {
  for (const name of names) await client.sSubscribe(name, (message) => latest.set(name, Number(message)));
}

for (let round = 1; ; round++) {
  const use = async (name) => {
    if (kind === "subscriber") return publisher.sPublish(name, String(round));
    equal(await client.incr(name), round);
    while (kind === "busy-subscriber" && latest.get(name) !== round) {
      await client.sPublish(name, String(round));
      await sleep(20);
    }
    return isLazy || client.get(name);
  };
  await Promise.all(names.map(use));
  appendFileSync(file, "done\n");
  if (kind.startsWith("busy")) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 250);
  if (kind !== "subscriber") await sleep(20);
}
