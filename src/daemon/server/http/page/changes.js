// The writes of the editor. Each checks atomically that the key still has its type, and the row the value that the
// editor has shown. So it neither overwrites the write of another client, nor revives a key that has expired.
import { run } from "./common.js";

const PROBLEMS = {
  changed: "The key has changed or expired: copy your text, and reload it.",
  exists: "A key with this name exists.",
  taken: "An element with this name exists: edit or remove that one.",
};

const HSET = "call('HSET', new[1], new[2])";
const HDEL = "call('HDEL', old[1])";

// Lua for each type. `old` is the row that was shown, and `new` the one that was entered. Without `replace`, a row is
// added, and the old one removed if it has another name.
const LUA = {
  hash: {
    isUnchanged: "call('HGET', old[1]) == old[2]",
    isTaken: "call('HEXISTS', new[1]) == 1",
    add: HSET,
    remove: HDEL,
    replace: `local expiry = call('HPEXPIRETIME', 'FIELDS', 1, old[1])[1]
      ${HSET}
      if expiry > 0 then call('HPEXPIREAT', expiry, 'FIELDS', 1, new[1]) end
      if new[1] ~= old[1] then ${HDEL} end`,
  },
  list: {
    isUnchanged: "call('LINDEX', old[1]) == old[2]",
    add: "call('RPUSH', new[1])",
    // No command removes by index, so the element gets a unique value first.
    remove: `local marker = redis.sha1hex(table.concat(redis.call('TIME')) .. old[2])
      call('LSET', old[1], marker)
      call('LREM', 1, marker)`,
    replace: "call('LSET', old[1], new[1])",
  },
  set: {
    isUnchanged: "call('SISMEMBER', old[1]) == 1",
    isTaken: "call('SISMEMBER', new[1]) == 1",
    add: "call('SADD', new[1])",
    remove: "call('SREM', old[1])",
  },
  zset: {
    isUnchanged: "tonumber(call('ZSCORE', old[1])) == tonumber(old[2])",
    isTaken: "call('ZSCORE', new[1])",
    add: "call('ZADD', new[2], new[1])",
    remove: "call('ZREM', old[1])",
  },
  stream: { isUnchanged: "true", add: "call('XADD', '*', new[1], new[2])", remove: "call('XDEL', old[1])" },
  json: {
    type: "ReJSON-RL",
    isUnchanged: "call('JSON.GET', '$') == '[' .. old[1] .. ']'",
    add: "call('JSON.SET', '$', new[1])",
    replace: "call('JSON.SET', '$', new[1])",
  },
};

// The script of an action. It returns a name in PROBLEMS, or OK.
function script(type, action) {
  const { isUnchanged, isTaken = "false", add, remove, replace, type: stored = type } = LUA[type];
  const expectType = `if call('TYPE').ok ~= '${stored}' then return 'changed' end`;
  const expectRow = `if not (${isUnchanged}) then return 'changed' end`;
  const steps = {
    create: ["if call('EXISTS') == 1 then return 'exists' end", add],
    add: [expectType, `if ${isTaken} then return 'taken' end`, add],
    remove: [expectType, expectRow, remove],
    replace: [
      expectType,
      expectRow,
      `if new[1] ~= old[1] and ${isTaken} then return 'taken' end`,
      replace ?? `${add} if new[1] ~= old[1] then ${remove} end`,
    ],
  };
  return `local function call(name, ...) return redis.call(name, KEYS[1], ...) end
    local old = {ARGV[1], ARGV[2]}
    local new = {ARGV[3], ARGV[4]}
    ${steps[action].join("\n")}
    return 'OK'`;
}

const pair = ([first = "", second = ""]) => [first, second];

// `action`: create, add, remove or replace. Strings need no script, and so no permission for EVAL.
export async function write({ key, database }, type, action, old, row) {
  const isNew = action === "create";
  const command = type === "string"
    ? ["SET", key, ...row, ...isNew ? ["NX"] : ["IFEQ", ...old, "KEEPTTL"]]
    : ["EVAL", script(type, action), 1, key, ...pair(old), ...pair(row)];
  const [reply] = await run([command], database).catch(error => {
    throw new Error(error.message.replace(/ script: \w+, on @.*/, ""));
  });
  const result = reply ?? (isNew ? "exists" : "changed");
  if (result !== "OK") throw new Error(PROBLEMS[result]);
}

export async function rename({ key, database }, name) {
  const [isRenamed] = await run([["RENAMENX", key, name]], database);
  if (!isRenamed) throw new Error(PROBLEMS.exists);
}
