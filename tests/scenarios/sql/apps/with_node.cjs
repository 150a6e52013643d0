// Uses node-postgres, which names no types of parameters, and prints what it gets. Argument: the port.

const { Pool } = require("pg");

const QUERIES = [
  ["SELECT max(CASE WHEN age > 60 THEN $1 ELSE age END) AS m FROM customers", 8],
  ["SELECT id FROM orders ORDER BY id LIMIT $1 OFFSET $2", 2, 3],
  ["SELECT total * $1 AS t, weight + $1 AS w FROM orders WHERE id = $2", 1.5, 4],
  ["SELECT id FROM orders WHERE id = ANY($1) AND status <> ALL($2) ORDER BY 1", [1, 2, 3], ["paid", "it's \"x\""]],
  ["SELECT id FROM orders WHERE id = ANY($1::bigint[]) ORDER BY 1", [5, null]],
  ["SELECT count(*) AS n FROM orders WHERE placed BETWEEN $1 AND $2", new Date(2026, 2, 8), new Date(2026, 6, 1)],
  ["SELECT name FROM customers WHERE ($1::text IS NULL OR city = $1) AND active = $2 ORDER BY 1", null, false],
  ["SELECT greatest(age, $1) AS g FROM customers WHERE id IN ($2, $3) ORDER BY id", 100, 1, 2],
  ["SELECT round($1 * 1.5, $2) AS r", 3, 1],
  ["SELECT date_trunc($1, placed) AS p, placed + $2 AS q FROM orders WHERE id = 4", "month", "2 days"],
  ["SELECT id FROM customers WHERE id < 3 UNION SELECT $1 ORDER BY 1", 10],
  ["SELECT age($1, born)::text AS a, age(placed, $1)::text AS b FROM customers c, orders o WHERE c.id = 1 AND o.id = 1",
    "2026-03-08 06:30+09"],
  ["SELECT ARRAY[id, 7] && $1 AS a, ARRAY[id, 7] @> $1 AS b FROM customers WHERE id < 3 ORDER BY id", [2, 7]],
  ["SELECT $1 AS a, $2 || name AS b FROM customers WHERE id = 1", "007", 5],
];

async function main() {
  const pool = new Pool({ host: "127.0.0.1", port: Number(process.argv[2]), user: "default", database: "0" });
  for (const [text, ...values] of QUERIES) console.log(text, (await pool.query(text, values)).rows);
  const [order] = (await pool.query("SELECT placed, shipped, day FROM orders WHERE id = 2")).rows;
  for (const [column, value] of Object.entries(order)) {
    console.log(value, (await pool.query(`SELECT id FROM orders WHERE ${column} = $1`, [value])).rows);
  }
  await pool.end();
}

main();
