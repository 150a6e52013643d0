// cursors.mjs PORT: prints how many different elements node-redis 4, whose cursors are doubles, finds in S, H and Z.
import { createClient } from "redis4";

const client = await createClient({ socket: { host: "127.0.0.1", port: Number(process.argv[2]) } }).connect();
const counts = [];
for (const elements of [client.sScanIterator("S"), client.hScanIterator("H"), client.zScanIterator("Z")]) {
  const found = new Set();
  for await (const element of elements) found.add(element.value ?? element);
  counts.push(found.size);
}
console.log(counts.join(" "));
await client.quit();
