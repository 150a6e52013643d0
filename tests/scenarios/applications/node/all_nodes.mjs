// node all_nodes.mjs PORT ...: a Socket.IO server and a BullMQ worker on each node, and each must find all of them.
// A failed assertion exits with 1.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import { createAdapter } from "@socket.io/redis-adapter";
import { Queue, Worker } from "bullmq";
import Redis from "ioredis";
import { Server } from "socket.io";
import { io } from "socket.io-client";

const ports = process.argv.slice(2).map(Number);

// A node that is slow to answer is left out of a reply.
async function findsAll(what, find) {
  for (let attempt = 0; attempt < 100; attempt++) {
    if ((await find()).length === ports.length) return;
    await sleep(100);
  }
  assert.equal((await find()).length, ports.length, what);
}

async function startChat(port) {
  const [publisher, subscriber] = [new Redis({ port }), new Redis({ port })];
  const http = createServer().listen(0, "127.0.0.1");
  await once(http, "listening");
  const server = new Server(http, { adapter: createAdapter(publisher, subscriber, { requestsTimeout: 60_000 }) });
  io(`http://127.0.0.1:${http.address().port}`, { transports: ["websocket"] });
  await Promise.all([once(server, "connection"), subscriber.ping()]);
  return server;
}

for (const server of await Promise.all(ports.map(startChat))) {
  await findsAll("sockets", () => server.fetchSockets());
}
const connection = (port) => ({ connection: { port, maxRetriesPerRequest: null } });
await Promise.all(ports.map((port) => new Worker("all", async () => {}, connection(port)).waitUntilReady()));
for (const queue of ports.map((port) => new Queue("all", connection(port)))) {
  await findsAll("workers", () => queue.getWorkers());
}
process.exit(0);
