// node cache.mjs PORT [PID]: a cache handler of Next.js, called as Next.js calls it.
// The process PID is killed while pages are cached. A failed assertion exits with 1.
import assert from "node:assert/strict";
import { CacheHandler } from "@neshca/cache-handler";
import createHandler from "@neshca/cache-handler/redis-strings";
import { createClient } from "redis";

const [port, victim] = process.argv.slice(2).map(Number);
const client = await createClient({ url: `redis://127.0.0.1:${port}` }).connect();
CacheHandler.onCreation(() => ({ handlers: [createHandler({ client, timeoutMs: 30_000 })] }));
const cache = new CacheHandler({ serverDistDir: "." });

const pages = [...Array(300).keys()];
const bodies = () => Promise.all(pages.map(async (page) => (await cache.get(`/${page}`))?.value.data.body));
for (const page of pages) {
  await cache.set(`/${page}`, { kind: "FETCH", data: { body: page } }, { revalidate: 600, tags: [page % 2 ? "odd" : "even"] });
}
if (victim) process.kill(victim, "SIGKILL");
assert.deepEqual(await bodies(), pages);
await cache.revalidateTag("odd");
assert.deepEqual(await bodies(), pages.map((page) => (page % 2 ? undefined : page)));
process.exit(0);
