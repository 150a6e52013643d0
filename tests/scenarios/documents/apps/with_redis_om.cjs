// Redis OM's repositories in hashes and in JSON. Unlike `import`, `require` finds the packages in NODE_PATH.
const { deepStrictEqual: equal } = require("node:assert");
const { createClient } = require("redis");
const { Repository, Schema } = require("redis-om");

const fields = {
  mail: { type: "string" },
  text: { type: "text" },
  n: { type: "number", sortable: true },
  active: { type: "boolean" },
  tags: { type: "string[]" },
  place: { type: "point" },
  seen: { type: "date" },
};

async function queriesFollowTheSavedEntities(client, dataStructure) {
  const repository = new Repository(new Schema(dataStructure, fields, { dataStructure }), client);
  // The first call drops an index that does not exist, and compares the text of the error.
  await repository.createIndex();
  await repository.createIndex();
  for (const [n, text] of ["red apples", "blue whales", "green frogs"].entries()) {
    await repository.save(`k${n}`, {
      mail: `u${n}@example.org`,
      text,
      n,
      active: n === 1,
      tags: text.split(" "),
      place: { longitude: n, latitude: 0 },
      seen: new Date(1e12 + n * 1e6),
    });
  }
  const where = (field) => repository.search().where(field);
  for (const [query, numbers] of [
    [where("mail").eq("u1@example.org"), [1]],
    [where("mail").not.eq("u1@example.org").and("n").gt(0), [2]],
    [where("text").match("whale blue"), [1]],
    [where("text").matchExact("red apples").or("active").true(), [0, 1]],
    [where("text").match("frogz", { fuzzyMatching: true }), [2]],
    [where("tags").containOneOf("red", "green"), [0, 2]],
    [where("place").inRadius((circle) => circle.origin(0, 0).radius(120).km), [0, 1]],
    [where("seen").after(new Date(1e12)), [1, 2]],
  ]) {
    equal((await query.sortAsc("n").all()).map((it) => it.n), numbers);
  }
  equal((await repository.search().max("n")).n, 2);
  await repository.remove("k0");
  equal(await repository.search().count(), 2);
  equal((await repository.search().allIds()).sort(), ["k1", "k2"]);
  await repository.dropIndex();
}

async function main() {
  const client = await createClient({ url: process.argv[2] }).connect();
  await queriesFollowTheSavedEntities(client, "HASH");
  await queriesFollowTheSavedEntities(client, "JSON");
  await client.quit();
}

main();
