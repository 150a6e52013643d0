// node web.mjs PORT [PID]: sessions and a rate limit of Express, locks of Redlock, and a job of Bull.
// The process PID is killed while a session and a lock exist. A failed assertion exits with 1.
import assert from "node:assert/strict";
import Bull from "bull";
import { RedisStore as SessionStore } from "connect-redis";
import express from "express";
import { rateLimit } from "express-rate-limit";
import session from "express-session";
import Redis from "ioredis";
import { RedisStore as LimitStore } from "rate-limit-redis";
import { createClient } from "redis";
import Redlock from "redlock";

const [port, victim] = process.argv.slice(2).map(Number);

async function web() {
  const client = await createClient({ url: `redis://127.0.0.1:${port}` }).connect();
  const app = express();
  app.use(session({ store: new SessionStore({ client }), secret: "x", resave: false, saveUninitialized: true }));
  const store = new LimitStore({ sendCommand: (...words) => client.sendCommand(words) });
  app.use(rateLimit({ windowMs: 60_000, limit: 3, store }));
  app.get("/", (request, response) => {
    request.session.visits = (request.session.visits ?? 0) + 1;
    response.send(String(request.session.visits));
  });
  const server = app.listen(0, "127.0.0.1");
  await new Promise((done) => server.once("listening", done));
  const url = `http://127.0.0.1:${server.address().port}/`;
  const first = await fetch(url);
  assert.equal(await first.text(), "1");
  const headers = { cookie: first.headers.get("set-cookie").split(";")[0] };
  if (victim) process.kill(victim, "SIGKILL");
  for (const visits of ["2", "3"]) assert.equal(await (await fetch(url, { headers })).text(), visits);
  assert.equal((await fetch(url, { headers })).status, 429);
}

async function redlock(whileLocked) {
  const redlock = new Redlock([new Redis(port)], { retryCount: 0 });
  const lock = await redlock.acquire(["resource"], 100_000);
  await whileLocked();
  await assert.rejects(redlock.acquire(["resource"], 10_000));
  await (await lock.extend(20_000)).unlock();
  await (await redlock.acquire(["resource"], 10_000)).unlock();
}

async function bull() {
  const queue = new Bull("bull", { redis: { port } });
  queue.process(async (job) => job.data + 1);
  const jobs = await Promise.all([1, 2, 3].map((data) => queue.add(data)));
  assert.deepEqual(await Promise.all(jobs.map((job) => job.finished())), [2, 3, 4]);
}

await redlock(web);
await bull();
process.exit(0);
