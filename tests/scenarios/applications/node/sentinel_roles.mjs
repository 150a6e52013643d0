// sentinel_roles.mjs PORTS: writes to the master that Sentinel names, and prints what a replica returns, and its role.
import Redis from "ioredis";

const sentinels = process.argv[2].split(",").map((port) => ({ host: "127.0.0.1", port: Number(port) }));
const [master, replica] = ["master", "slave"].map((role) => new Redis({ sentinels, name: "mymaster", role }));
await master.set("client", "ioredis");
console.log(await replica.get("client"), (await replica.role())[0]);
await Promise.all([master.quit(), replica.quit()]);
