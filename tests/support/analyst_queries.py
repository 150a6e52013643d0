"""Three small tables and 170 read-only analyst queries for PostgreSQL 15 with the C collation."""

TABLES = {
    "customers": (
        "id BIGINT, name TEXT, city TEXT, age INTEGER, born DATE, active BOOLEAN, profile JSONB",
        [
            (
                "1",
                "Alice Martin",
                "Berlin",
                "34",
                "1991-03-14",
                "true",
                '{"tier": "gold", "score": 91, "tags": ["vip", "news"], "address": {"country": "DE", "zip": "10115"}}',
            ),
            (
                "2",
                "Bob Stone",
                "New York",
                "45",
                "1980-12-31",
                "true",
                '{"tier": "silver", "score": 67.5, "tags": ["news"], "email": "bob@example.com"}',
            ),
            (
                "3",
                "Chloé Durand",
                "Paris",
                "29",
                "1996-02-29",
                "false",
                '{"tier": "gold", "score": 88, "tags": [], "address": {"country": "FR", "zip": "75001"}}',
            ),
            ("4", "Dan O'Brien", "London", "52", "1973-07-04", "true", '{"tier": "basic", "email": null}'),
            (
                "5",
                "Eva Müller",
                "Berlin",
                "34",
                "1991-10-25",
                "true",
                '{"tier": "silver", "score": 72, "tags": ["sale", "news"], "opt_in": true}',
            ),
            ("6", "Farid Khan", None, "41", "1984-01-02", "false", None),
            (
                "7",
                "Grace Lee",
                "New York",
                None,
                None,
                "true",
                '{"tier": "gold", "tags": ["vip"], "email": "Grace.Lee@example.org", "address": {"country": "US"}}',
            ),
            ("8", "Hiro Tanaka", "Tokyo", "23", "2002-05-20", None, "{}"),
            (
                "9",
                "ines de la Cruz",
                "Paris",
                "67",
                "1958-09-09",
                "true",
                '{"tier": "basic", "score": 40, "visits": [{"page": "home", "n": 3}, {"page": "cart", "n": 1}]}',
            ),
            ("10", "Jack Smith-Jones", "London", "19", "2006-11-30", "false", '{"score": 15, "opt_in": false}'),
            (
                "11",
                " Kim Park ",
                "berlin",
                "38",
                "1987-03-01",
                "true",
                '{"tier": "silver", "score": 67.5, "tags": ["sale"], "email": "kim87@example.com"}',
            ),
            ("12", "Lena", "Berlin", "29", "1996-08-15", "true", '{"tier": "basic", "score": null}'),
        ],
    ),
    "orders": (
        "id BIGINT, customer_id BIGINT, status TEXT, total NUMERIC(10,2), weight DOUBLE PRECISION, "
        "placed TIMESTAMPTZ, shipped TIMESTAMP, day DATE",
        [
            (
                str(n),
                None if n == 17 else str(n * n // 3 % 10 + 1 if n % 4 else n // 4),
                None if n == 23 else ("new", "shipped", "paid", "shipped", "returned", "paid", "shipped")[n % 7],
                None if n % 13 == 0 else "100.50" if n % 9 == 0 else f"{n * 137 % 490 + 5}.{n * 35 % 100:02}",
                # Multiples of 0.25 have exact sums in any row order.
                None if n % 11 == 0 else str((n * 17 % 59 + 1) / 4),
                time and f"2026-{time}:{n * 13 % 60:02}+00",
                f"2026-{time[:2]}-{int(time[3:5]) + 1 + n % 2:02} {8 + n % 10:02}:30:00" if time and n % 7 else None,
                time and f"2026-{time[:5]}",
            )
            # Daylight saving changes: March 8 and November 1 in New York, March 29 and October 25 in Berlin.
            for n, time in enumerate(
                [
                    "01-01 00:00",
                    "01-04 23:59",
                    "01-05 00:01",
                    "01-15 12:30",
                    "02-02 09:15",
                    "02-14 18:45",
                    "02-28 23:30",
                    "03-01 00:10",
                    "03-07 17:00",
                    "03-08 06:59",
                    "03-08 07:00",
                    "03-29 00:59",
                    "03-29 01:00",
                    "03-31 22:30",
                    "04-01 00:05",
                    "04-17 14:20",
                    "05-01 08:00",
                    "05-20 16:40",
                    None,
                    "06-15 11:11",
                    "06-30 23:59",
                    "07-01 00:00",
                    "07-04 19:25",
                    "07-21 05:50",
                    "09-01 03:30",
                    "09-12 13:05",
                    "09-13 21:45",
                    "09-30 23:15",
                    "10-24 12:00",
                    "10-25 00:30",
                    "10-25 01:30",
                    "11-01 05:30",
                    "11-01 06:30",
                    "11-27 15:00",
                    "12-31 23:59",
                    "11-27 20:10",
                    "12-01 00:20",
                    "12-12 10:35",
                    "12-24 17:55",
                    "12-28 07:45",
                ],
                1,
            )
        ],
    ),
    "items": (
        "id BIGINT, order_id BIGINT, product TEXT, quantity INTEGER, price NUMERIC(8,2)",
        [
            (
                str(n),
                str(n * 7 % 36 + 1),
                ("Cable 2m", "Desk lamp", "Monitor 27in", "USB-C hub", "notebook A5", "Pen, blue", "Mug")[n % 7],
                None if n % 29 == 0 else str(n * 3 % 5 + 1),
                None if n == 44 else f"{(7, 34, 219, 45, 4, 1, 9)[n % 7] + n % 3}.{(99, 50, 0, 25)[n % 4]:02}",
            )
            for n in range(1, 61)
        ],
    ),
}

QUERIES = r"""
SELECT count(*), count(total), count(DISTINCT customer_id) FROM orders;
SELECT status, count(*), sum(total), avg(total) FROM orders GROUP BY status ORDER BY status;
SELECT min(total), max(total), min(placed), max(shipped), max(day) FROM orders;
SELECT city, round(avg(age), 1) FROM customers GROUP BY 1 ORDER BY 2 DESC NULLS LAST, 1;
SELECT customer_id, sum(total) AS spent FROM orders GROUP BY 1 HAVING sum(total) > 500 ORDER BY spent DESC, 1;
SELECT count(*) FILTER (WHERE status = 'paid'), sum(total) FILTER (WHERE shipped IS NULL) FROM orders;
SELECT round(100.0 * sum(CASE WHEN status = 'returned' THEN 1 ELSE 0 END) / count(*), 2) FROM orders;
SELECT city, bool_and(active), bool_or(active), every(age > 25) FROM customers GROUP BY 1 ORDER BY 1;
SELECT product, sum(quantity * price) AS revenue FROM items GROUP BY 1 ORDER BY revenue DESC, 1 LIMIT 3;
SELECT product, sum(price * quantity) / nullif(sum(quantity), 0) FROM items GROUP BY 1 ORDER BY 1;
SELECT status, grouping(status), sum(total) FROM orders GROUP BY ROLLUP (status) ORDER BY 2, 1;
SELECT city, active, count(*) FROM customers GROUP BY CUBE (city, active) ORDER BY 1, 2, 3;
SELECT product, quantity, count(*) FROM items GROUP BY GROUPING SETS ((product), (quantity)) ORDER BY 1, 2;
SELECT count(DISTINCT (customer_id, status)) FROM orders;
SELECT coalesce(sum(total), 0), avg(weight), count(*) FROM orders WHERE status = 'lost';
SELECT CASE WHEN age < 30 THEN 'young' WHEN age >= 30 THEN 'older' END AS band, count(*)
  FROM customers GROUP BY band ORDER BY band;
SELECT avg(active::int), sum((age > 40)::int) FROM customers;
SELECT DISTINCT city FROM customers ORDER BY city NULLS FIRST;
SELECT * FROM orders ORDER BY total DESC, id LIMIT 5 OFFSET 2;
SELECT * FROM customers WHERE active IS NOT TRUE AND city IS DISTINCT FROM 'Paris' ORDER BY id;
SELECT round(stddev(total), 2), round(variance(total), 2) FROM orders;
SELECT stddev_pop(age), var_pop(age) FROM customers;
SELECT round(corr(total, weight)::numeric, 4), round(covar_samp(total, weight)::numeric, 4) FROM orders;
SELECT regr_slope(total, weight)::numeric(10,3), regr_intercept(total, weight)::numeric(10,3) FROM orders;
SELECT percentile_cont(0.5) WITHIN GROUP (ORDER BY total) AS median FROM orders;
SELECT status, percentile_disc(0.9) WITHIN GROUP (ORDER BY total) FROM orders GROUP BY 1 ORDER BY 1;
SELECT percentile_cont(ARRAY[0.25, 0.5, 0.75]) WITHIN GROUP (ORDER BY weight) FROM orders;
SELECT percentile_cont(0.5) WITHIN GROUP (ORDER BY shipped - (placed AT TIME ZONE 'UTC')) FROM orders;
SELECT mode() WITHIN GROUP (ORDER BY status), mode() WITHIN GROUP (ORDER BY total) FROM orders;
SELECT product, mode() WITHIN GROUP (ORDER BY quantity) FROM items GROUP BY 1 ORDER BY 1;
SELECT width_bucket(total, 0, 500, 5) AS bucket, count(*) FROM orders GROUP BY 1 ORDER BY 1;
SELECT round(exp(avg(ln(price))), 2) AS geometric_mean FROM items;
SELECT id, round((total - avg(total) OVER ()) / stddev(total) OVER (), 2) AS z FROM orders ORDER BY id;
SELECT id, row_number() OVER (PARTITION BY customer_id ORDER BY placed, id) FROM orders ORDER BY id;
SELECT name, rank() OVER w, dense_rank() OVER w FROM customers WINDOW w AS (ORDER BY age DESC) ORDER BY id;
SELECT id, sum(total) OVER (ORDER BY day) AS running_total FROM orders ORDER BY id;
SELECT id, round(avg(total) OVER (ORDER BY id ROWS BETWEEN 2 PRECEDING AND CURRENT ROW), 2) FROM orders ORDER BY id;
SELECT id, day - lag(day) OVER (PARTITION BY customer_id ORDER BY day, id) AS gap FROM orders ORDER BY id;
SELECT id, lead(total, 1, 0) OVER (ORDER BY id) FROM orders ORDER BY id;
SELECT id, ntile(4) OVER (ORDER BY total, id) FROM orders WHERE total IS NOT NULL ORDER BY id;
SELECT id, percent_rank() OVER (ORDER BY age), cume_dist() OVER (ORDER BY age) FROM customers ORDER BY id;
SELECT id, first_value(price) OVER w, last_value(price) OVER w, nth_value(price, 2) OVER w FROM items
  WINDOW w AS (PARTITION BY product ORDER BY id ROWS BETWEEN UNBOUNDED PRECEDING AND UNBOUNDED FOLLOWING) ORDER BY id;
SELECT status, round(100 * sum(total) / sum(sum(total)) OVER (), 1) FROM orders GROUP BY 1 ORDER BY 1;
SELECT id, count(*) OVER (ORDER BY day RANGE BETWEEN INTERVAL '7 days' PRECEDING AND CURRENT ROW)
  FROM orders ORDER BY id;
SELECT id, count(*) FILTER (WHERE status = 'returned') OVER (ORDER BY id) FROM orders ORDER BY id;
SELECT * FROM (SELECT product, price, row_number() OVER (PARTITION BY product ORDER BY price DESC, id) AS n
  FROM items) t WHERE n <= 2 ORDER BY product, n;
SELECT DISTINCT ON (customer_id) customer_id, id, placed FROM orders ORDER BY customer_id, placed DESC, id;
SELECT o.id, c.name, o.total FROM orders o JOIN customers c ON c.id = o.customer_id WHERE total > 300 ORDER BY o.id;
SELECT c.name, count(o.id), coalesce(sum(o.total), 0)
  FROM customers c LEFT JOIN orders o ON o.customer_id = c.id GROUP BY c.name ORDER BY c.name;
SELECT city, sum(quantity * price) FROM customers c JOIN orders o ON o.customer_id = c.id
  JOIN items i ON i.order_id = o.id GROUP BY city ORDER BY city;
SELECT o.id FROM orders o LEFT JOIN items i ON i.order_id = o.id WHERE i.id IS NULL ORDER BY 1;
SELECT c.id, o.id FROM customers c FULL JOIN orders o ON o.customer_id = c.id
  WHERE c.id IS NULL OR o.id IS NULL ORDER BY 1, 2;
SELECT a.product, b.product, count(*) FROM items a JOIN items b USING (order_id)
  WHERE a.product < b.product GROUP BY 1, 2 ORDER BY 3 DESC, 1, 2;
SELECT c.name, o.day FROM customers c
  LEFT JOIN LATERAL (SELECT day FROM orders WHERE customer_id = c.id ORDER BY day LIMIT 1) o ON true ORDER BY c.id;
SELECT band, count(*) FROM orders JOIN (VALUES ('low', 0, 100), ('high', 100, 1000)) AS b(band, low, high)
  ON total >= low AND total < high GROUP BY 1 ORDER BY 1;
SELECT id, total FROM orders WHERE total > (SELECT avg(total) FROM orders) ORDER BY id;
SELECT name, (SELECT count(*) FROM orders o WHERE o.customer_id = c.id) FROM customers c ORDER BY id;
SELECT id FROM orders o WHERE total = (SELECT max(total) FROM orders WHERE status = o.status) ORDER BY id;
SELECT name FROM customers c WHERE EXISTS (SELECT 1 FROM orders WHERE customer_id = c.id AND total > 400) ORDER BY 1;
SELECT name FROM customers c WHERE NOT EXISTS (SELECT 1 FROM orders WHERE customer_id = c.id) ORDER BY 1;
SELECT id, EXISTS (SELECT 1 FROM items WHERE order_id = o.id AND product = 'Mug') FROM orders o ORDER BY id;
SELECT name FROM customers WHERE id IN (SELECT customer_id FROM orders WHERE status = 'returned') ORDER BY 1;
SELECT count(*) FROM customers WHERE id NOT IN (SELECT customer_id FROM orders);
SELECT name FROM customers WHERE age > ALL (SELECT age FROM customers WHERE city = 'Berlin') ORDER BY 1;
SELECT id FROM orders WHERE (customer_id, day) IN (SELECT customer_id, min(day) FROM orders GROUP BY 1) ORDER BY id;
SELECT 'orders' AS source, count(*) FROM orders UNION ALL SELECT 'items', count(*) FROM items ORDER BY 1;
SELECT id FROM customers EXCEPT SELECT customer_id FROM orders WHERE status = 'paid' ORDER BY 1;
SELECT customer_id FROM orders WHERE day < '2026-04-01' INTERSECT SELECT id FROM customers WHERE active ORDER BY 1;
WITH m AS (SELECT date_trunc('month', day)::date AS month, sum(total) AS revenue FROM orders GROUP BY 1)
  SELECT month, round(100 * (revenue / lag(revenue) OVER (ORDER BY month) - 1), 1) FROM m ORDER BY 1;
WITH f AS (SELECT customer_id, min(day) AS first_day FROM orders GROUP BY 1)
  SELECT to_char(first_day, 'YYYY-MM') AS cohort, count(*) FROM f GROUP BY 1 ORDER BY 1;
WITH b AS (SELECT order_id, sum(quantity) AS units FROM items GROUP BY 1), a AS (SELECT avg(units) AS mean FROM b)
  SELECT order_id, units FROM b CROSS JOIN a WHERE units > mean ORDER BY 1;
WITH RECURSIVE r(n, balance) AS (SELECT 0, 100::numeric UNION ALL SELECT n + 1, balance * 1.05 FROM r WHERE n < 5)
  SELECT n, round(balance, 2) FROM r ORDER BY n;
SELECT date_trunc('month', placed), count(*), sum(total) FROM orders GROUP BY 1 ORDER BY 1;
SELECT date_trunc('week', day), count(*) FROM orders GROUP BY 1 ORDER BY 1;
SELECT extract(year FROM day), extract(quarter FROM day), sum(total) FROM orders GROUP BY 1, 2 ORDER BY 1, 2;
SELECT extract(dow FROM placed), count(*) FROM orders GROUP BY 1 ORDER BY 1;
SELECT id, extract(week FROM day), extract(doy FROM day) FROM orders WHERE extract(isodow FROM day) > 5 ORDER BY id;
SELECT date_part('hour', shipped), count(*) FROM orders GROUP BY 1 ORDER BY 1;
SELECT id FROM orders WHERE placed BETWEEN '2026-03-01' AND '2026-03-31' ORDER BY id;
SELECT count(*) FROM orders WHERE day >= DATE '2026-12-31' - INTERVAL '90 days';
SELECT id, day + 30, shipped::date - day FROM orders ORDER BY id;
SELECT id, (date_trunc('month', day) + INTERVAL '1 month - 1 day')::date FROM orders ORDER BY id;
SELECT name, age(DATE '2026-07-01', born) FROM customers ORDER BY id;
SELECT name, extract(year FROM age('2026-07-01', born))::int FROM customers ORDER BY id;
SELECT id, make_date(2026, extract(month FROM born)::int, 1) FROM customers ORDER BY id;
SELECT date(placed), count(*) FROM orders GROUP BY 1 HAVING count(*) > 1 ORDER BY 1;
SELECT id, shipped::time FROM orders WHERE shipped::time > '15:00' ORDER BY id;
SELECT date_bin('14 days', shipped, TIMESTAMP '2026-01-01'), count(*) FROM orders GROUP BY 1 ORDER BY 1;
SELECT id FROM orders WHERE (day, shipped::date) OVERLAPS (DATE '2026-03-01', DATE '2026-04-01') ORDER BY id;
SELECT id, placed AT TIME ZONE 'America/New_York' FROM orders ORDER BY id;
SELECT id, day FROM orders WHERE (placed AT TIME ZONE 'Europe/Berlin')::date <> day ORDER BY id;
SELECT id, shipped AT TIME ZONE 'UTC' AT TIME ZONE 'Asia/Kolkata' FROM orders ORDER BY id;
SELECT id, shipped AT TIME ZONE 'Europe/Berlin' FROM orders ORDER BY id;
SELECT date_trunc('day', placed, 'America/New_York'), count(*) FROM orders GROUP BY 1 ORDER BY 1;
SELECT extract(hour FROM timezone('Asia/Tokyo', placed)), count(*) FROM orders GROUP BY 1 ORDER BY 1;
SELECT count(*) FROM orders WHERE placed >= TIMESTAMPTZ '2026-07-01 00:00 Europe/Berlin';
SELECT id, to_timestamp(floor(extract(epoch FROM placed) / 3600) * 3600) FROM orders ORDER BY id;
SELECT id, to_char(placed, 'YYYY-MM-DD HH24:MI:SS') FROM orders ORDER BY id;
SELECT to_char(day, 'Day'), count(*) FROM orders GROUP BY 1 ORDER BY 2 DESC, 1;
SELECT id, to_char(day, 'IYYY-"W"IW'), to_char(day, 'YYYY "Q"Q') FROM orders ORDER BY id;
SELECT id, to_char(shipped, 'Dy DD Mon YY, HH12:MI AM') FROM orders ORDER BY id;
SELECT name, to_char(born, 'FMMonth FMDDth, YYYY') FROM customers ORDER BY id;
SELECT status, to_char(sum(total), 'FM999,990.00'), to_char(count(*), '000') FROM orders GROUP BY 1 ORDER BY 1;
SELECT to_date('29/03/2026', 'DD/MM/YYYY'), to_timestamp('2026-03-29 14:05', 'YYYY-MM-DD HH24:MI');
SELECT id, shipped - placed FROM orders WHERE shipped - placed > INTERVAL '36 hours' ORDER BY id;
SELECT status, avg(shipped - placed), max(shipped - placed) FROM orders GROUP BY 1 ORDER BY 1;
SELECT round(avg(extract(epoch FROM shipped - placed) / 3600), 1) AS hours FROM orders;
SELECT id, placed + INTERVAL '1 day', placed + INTERVAL '24 hours', day + INTERVAL '1 month' FROM orders ORDER BY id;
SELECT id, quantity * INTERVAL '45 minutes', make_interval(days => quantity) FROM items ORDER BY id LIMIT 10;
SELECT id, born + (age || ' years')::interval FROM customers ORDER BY id;
SELECT justify_interval(max(placed) - min(placed)) FROM orders;
SELECT id, round(total), round(total, -1), trunc(total, 1), ceil(total), floor(total) FROM orders ORDER BY id;
SELECT id, round(weight), round(weight::numeric, 1), weight::int, total::int FROM orders ORDER BY id;
SELECT age / 10 * 10 AS decade, count(*) FROM customers GROUP BY 1 ORDER BY 1;
SELECT id, CAST(total * 1.19 AS NUMERIC(10,2)), total / 3, total / weight FROM orders ORDER BY id;
SELECT count(shipped)::float / count(*), count(shipped)::numeric / count(*) FROM orders;
SELECT id, abs(total - 200), sign(total - 200), greatest(total, 50), least(weight, 10) FROM orders ORDER BY id;
SELECT id, age % 7, age ^ 2, sqrt(age), round(log(age)::numeric, 3) FROM customers ORDER BY id;
SELECT id::text, total::text, weight::text, placed::text FROM orders ORDER BY 1 FETCH FIRST 10 ROWS ONLY;
SELECT to_number('1,234.50', '9,999.99'), '42'::int, 'yes'::boolean;
SELECT upper(trim(name)), length(name), octet_length(name) FROM customers ORDER BY id;
SELECT initcap(lower(city)), count(*) FROM customers GROUP BY 1 ORDER BY 1;
SELECT split_part(trim(name), ' ', 1), split_part(trim(name), ' ', -1) FROM customers ORDER BY id;
SELECT name || ' (' || age || ')', concat(city, '/', age), concat_ws(', ', name, city) FROM customers ORDER BY id;
SELECT left(name, 3), right(name, 2), substring(name FROM 2 FOR 4), position(' ' IN name) FROM customers ORDER BY id;
SELECT 'ORD-' || lpad(id::text, 5, '0'), rpad(coalesce(status, 'n/a'), 10, '.') FROM orders ORDER BY id;
SELECT format('%s: %s x %s', product, quantity, price) FROM items ORDER BY id LIMIT 10;
SELECT replace(name, ' ', '_'), translate(name, 'éü', 'eu'), md5(name) FROM customers ORDER BY id;
SELECT name FROM customers WHERE city ILIKE 'ber%' AND name NOT LIKE '_ena' ORDER BY name;
SELECT city, string_agg(name, ', ' ORDER BY name) FROM customers GROUP BY 1 ORDER BY 1;
SELECT customer_id, string_agg(DISTINCT status, '/' ORDER BY status) FROM orders GROUP BY 1 ORDER BY 1;
SELECT status, repeat('#', count(*)::int) FROM orders GROUP BY 1 ORDER BY 1;
SELECT DISTINCT product FROM items WHERE product ~ '\d' AND product !~* '^cable' ORDER BY 1;
SELECT DISTINCT regexp_replace(lower(product), '[^a-z0-9]+', '-', 'g') FROM items ORDER BY 1;
SELECT regexp_replace(name, '^(\S+) (.+)$', '\2, \1') FROM customers ORDER BY id;
SELECT DISTINCT product, substring(product FROM '[0-9]+')::int FROM items ORDER BY 1;
SELECT id, (regexp_match(profile->>'email', '@(.+)$'))[1] FROM customers ORDER BY id;
SELECT id, regexp_matches(name, '[A-Z][a-z]+', 'g') FROM customers ORDER BY 1, 2;
SELECT word, count(*) FROM items, regexp_split_to_table(product, '\W+') AS word GROUP BY 1 ORDER BY 2 DESC, 1;
SELECT name, regexp_count(name, '[aeiou]') FROM customers WHERE city SIMILAR TO '(Ber|Lon)%' ORDER BY id;
SELECT customer_id, array_agg(id ORDER BY id) FROM orders GROUP BY 1 ORDER BY 1;
SELECT array_remove(array_agg(DISTINCT city ORDER BY city), NULL) FROM customers;
SELECT status, (array_agg(total ORDER BY total DESC NULLS LAST))[1:3] FROM orders GROUP BY 1 ORDER BY 1;
SELECT id FROM orders WHERE status = ANY (ARRAY['new', 'paid']) AND customer_id <> ALL ('{1,2}') ORDER BY id;
SELECT string_to_array(name, ' '), array_length(string_to_array(name, ' '), 1) FROM customers ORDER BY id;
SELECT order_id FROM items GROUP BY 1 HAVING array_agg(product) @> ARRAY['Mug', 'Cable 2m'] ORDER BY 1;
SELECT id, array_to_string(ARRAY(SELECT product FROM items WHERE order_id = o.id ORDER BY 1), '|')
  FROM orders o ORDER BY id;
SELECT n, status, count(id) FROM unnest(ARRAY['new', 'paid', 'lost']) WITH ORDINALITY AS s(status, n)
  LEFT JOIN orders USING (status) GROUP BY 1, 2 ORDER BY 1;
SELECT id, status FROM orders ORDER BY array_position(ARRAY['new', 'paid', 'shipped'], status), id;
SELECT profile->>'tier', count(*), round(avg((profile->>'score')::numeric), 1) FROM customers GROUP BY 1 ORDER BY 1;
SELECT id, profile->'address', profile->'address'->>'zip', profile->'tags'->>0 FROM customers ORDER BY id;
SELECT id, profile #>> '{address,country}', profile #> '{visits,0}' FROM customers ORDER BY id;
SELECT name FROM customers WHERE profile @> '{"tier": "gold"}' ORDER BY id;
SELECT id, profile ? 'email', profile->'tags' ?| ARRAY['vip', 'sale'] FROM customers ORDER BY id;
SELECT id, jsonb_array_length(profile->'tags'), jsonb_typeof(profile->'score') FROM customers ORDER BY id;
SELECT tag, count(*) FROM customers, jsonb_array_elements_text(profile->'tags') AS tag GROUP BY 1 ORDER BY 1;
SELECT DISTINCT jsonb_object_keys(profile) FROM customers ORDER BY 1;
SELECT e.key, value FROM customers CROSS JOIN LATERAL jsonb_each_text(profile) e WHERE id = 1 ORDER BY e.key;
SELECT v->>'page', (v->>'n')::int FROM customers, jsonb_array_elements(profile->'visits') AS v ORDER BY 1, 2;
SELECT jsonb_agg(jsonb_build_object('name', name, 'born', born) ORDER BY id) FROM customers WHERE city = 'Berlin';
SELECT jsonb_object_agg(product, n) FROM (SELECT product, sum(quantity) AS n FROM items GROUP BY 1) t;
SELECT id, jsonb_strip_nulls(profile - 'tags') || '{"checked": true}' FROM customers ORDER BY id;
SELECT to_jsonb(o) FROM orders o ORDER BY id LIMIT 3;
SELECT id FROM customers WHERE jsonb_path_exists(profile, '$.score ? (@ > 70)') ORDER BY id;
SELECT name FROM customers WHERE coalesce((profile->>'opt_in')::boolean, false) ORDER BY id;
SELECT n, count(id) FROM generate_series(1, 6) AS n LEFT JOIN items ON quantity = n GROUP BY n ORDER BY n;
SELECT d::date, count(id) FROM generate_series(DATE '2026-03-01', DATE '2026-03-10', INTERVAL '1 day') AS d
  LEFT JOIN orders ON day = d::date GROUP BY 1 ORDER BY 1;
SELECT to_char(m, 'Mon'), coalesce(sum(total), 0)
  FROM generate_series('2026-01-01'::timestamp, '2026-12-01', '1 month') AS m
  LEFT JOIN orders ON date_trunc('month', shipped) = m GROUP BY m ORDER BY m;
SELECT t, t AT TIME ZONE 'Europe/Berlin'
  FROM generate_series(TIMESTAMPTZ '2026-10-24 23:00+00', '2026-10-25 03:00+00', '1 hour') AS t ORDER BY t;
SELECT generate_series(1, 40) AS id EXCEPT SELECT order_id FROM items ORDER BY 1;
""".lstrip().split(";\n")[:-1]

# Rarer forms, and those in which the dialects differ.
FURTHER = r"""
SELECT (19.99 * 100)::int, 2.5::int, 2.5::float::int, (-2.5)::int, 0.1 + 0.2 = 0.3;
SELECT 3 ^ 2, -2 ^ 2, 2 * 3 ^ 2, 2 ^ -1, 2 ^ 3 ^ 2;
SELECT 'a' || 1 + 2, 7 / 2, -7 % 3, 7 / 2.0, 1e3 / 3, 0.1::float + 0.2;
SELECT sum(id) / count(*), sum(age) / count(*), sum(CASE WHEN active THEN 1 ELSE 0 END) / count(*) FROM customers;
SELECT sum(flag) / count(*) FROM (SELECT CASE WHEN active THEN 1 ELSE 0 END AS flag FROM customers) t;
SELECT id, row_number() OVER (ORDER BY id) / 2, extract(year FROM born) / 10 FROM customers ORDER BY id;
SELECT avg(id * 1000000000000000), avg(DISTINCT age), avg(age) FILTER (WHERE id > 99) FROM customers;
SELECT id, (total / 3) * (total / 7), coalesce(weight, 0.5) / 3, weight * 1e20 > 1.5 FROM orders ORDER BY id;
SELECT id FROM orders WHERE weight - 4.5 <> 0 AND 10 / (weight - 4.5) > 1 ORDER BY id;
SELECT city, sum(age) AS age FROM customers GROUP BY 1 HAVING sum(age) > 40 ORDER BY sum(age) DESC, 1;
SELECT c.age::text FROM customers c ORDER BY c.age / 10, id;
SELECT age + 1, count(*) FROM customers GROUP BY age ORDER BY 1;
SELECT percentile_cont(0.95) WITHIN GROUP (ORDER BY id * 1000000),
  percentile_cont(0.1) WITHIN GROUP (ORDER BY weight DESC) FROM orders;
SELECT t FROM generate_series(TIMESTAMPTZ '2026-03-06 02:30', '2026-03-10', '1 day') t ORDER BY 1;
SELECT TIMESTAMPTZ '2026-03-07 02:30' + INTERVAL '1 day', TIMESTAMPTZ '2026-11-02 01:30' - INTERVAL '1 day';
SELECT -INTERVAL '1 day 2 hours', -INTERVAL '-1 day', '90'::interval, ('1 day ' || '02:00:00')::interval;
SELECT t::date, t::timestamp FROM (VALUES ('2026-01-01T23:30:00-05:00'), ('2026-01-02')) v(t) ORDER BY 1;
SELECT extract(epoch FROM INTERVAL '14 months'), date_bin('1 day', TIMESTAMPTZ '2026-01-10 12:00', '2026-01-01');
SELECT '2026-01-01 23:59:59.9'::timestamp(0), TIMESTAMP 'epoch', round(5) / 2, concat(true), 'a' COLLATE "C";
SELECT array_length('{}'::int[], 1), array_upper(ARRAY[1, 2], 1), ARRAY[1, 2] && ARRAY[2];
SELECT id, profile#>>'{address,zip}', profile->'score' = '91.0' FROM customers ORDER BY (profile - 'a')->'score', id;
SELECT v FROM jsonb_array_elements('[10, "b", 9, true, null]') v ORDER BY v;
SELECT count(*) FROM orders WHERE shipped < DATE '9999-12-31' AND day < TIMESTAMP '9999-12-31 00:00';
SELECT -age AS age FROM customers WHERE age > 0 ORDER BY age + 1;
SELECT status, count(*) FROM orders GROUP BY status ORDER BY count DESC, status;
SELECT max(day), sum(count) FROM (SELECT day::timestamp, count(*) FROM orders GROUP BY day::timestamp) t;
SELECT name::varchar(3), 1.50::text, '1.50'::numeric::text, (age / 4.0)::numeric(5,1)::text FROM customers ORDER BY id;
SELECT extract(second FROM TIMESTAMP '2026-01-01 10:00:01.5'), date_part('second', placed) FROM orders ORDER BY id;
SELECT id, placed::timestamp, placed::date, placed::time, shipped::timestamptz, day::timestamptz
  FROM orders ORDER BY id;
SELECT id, placed > day, placed > shipped, placed - day FROM orders ORDER BY id;
SELECT count(*) FROM orders WHERE placed >= '2026-03-08 02:00-05' AND shipped < '2026-07-02 10:30+09';
SELECT TIMESTAMPTZ '2026-03-08 02:30', TIMESTAMPTZ '2026-11-01 01:30', to_timestamp(1e9), to_timestamp(1.5);
SELECT id, placed AT TIME ZONE (CASE WHEN id < 9 THEN 'asia/tokyo' ELSE 'UTC+3' END) FROM orders ORDER BY id;
SELECT TIMESTAMPTZ '2026-01-01 12:00+00' AT TIME ZONE '+02:00', TIMESTAMP '2026-01-01 12:00' AT TIME ZONE 'CET';
SELECT current_date = now()::date, localtimestamp = now()::timestamp, now() - INTERVAL '1 day' < now();
SELECT id, to_char(placed, 'HH24 TZ OF'), age(placed, '2025-01-31') FROM orders ORDER BY id;
SELECT INTERVAL '1 day 02:30' / 2, INTERVAL '1 month' * 0.5, '01:30'::interval, make_timestamp(2026, 1, 2, 3, 4, 5.5);
SELECT d FROM generate_series(DATE '2026-01-01' + INTERVAL '12 hours', '2026-01-03', '1 day') d ORDER BY 1;
SELECT d::date FROM generate_series((SELECT min(day) FROM orders), '2026-01-04', '1 day') d ORDER BY 1;
SELECT id, n FROM customers, generate_series(1, age / 30) n ORDER BY 1, 2;
SELECT id, t FROM customers LEFT JOIN LATERAL jsonb_array_elements_text(profile->'tags') t ON true ORDER BY 1, 2;
SELECT c.id, t.* FROM customers c, unnest(string_to_array(name, ' ')) WITH ORDINALITY t(word, n) ORDER BY 1, 3;
SELECT a.key, b.value FROM customers, jsonb_each(profile) a, jsonb_each_text(a.value) b WHERE a.key = 'address'
  AND id = 0;
SELECT id, coalesce(profile->'tags', '[]')->>-1, (profile->'score')::text, profile = '{ }' FROM customers ORDER BY id;
SELECT jsonb_set('{"a": [1]}', '{a,0}', '2.50'), '{"b": 1, "a": 2}'::jsonb::text, to_jsonb('a'::text), '[1]'::jsonb - 0;
SELECT json_build_array(1, 'a', NULL, ARRAY[1.5]), jsonb_extract_path_text('{"a": [1, 2]}', 'a', '1');
SELECT 1 = ANY (ARRAY[2, NULL]), 1 = ANY ('{}'), 2 = ANY ('{1,2}'::int[]), '{a,"b c"}'::text[], ARRAY[1, 2]::text;
SELECT mod(age, 7), ceiling(age / 7.0), power(age, -1), CASE WHEN age > 40 THEN '1' ELSE age END
  FROM customers ORDER BY id;
WITH RECURSIVE r(n, x) AS (SELECT 0, 1.0 UNION ALL SELECT n + 1, x * 1.05 FROM r WHERE n < 3)
  SELECT * FROM r ORDER BY n;
SELECT id, id IN (SELECT customer_id FROM orders), NOT EXISTS (SELECT 1 FROM orders WHERE customer_id = c.id)
  FROM customers c ORDER BY id;
SELECT sum(CASE WHEN EXISTS (SELECT 1 FROM orders WHERE customer_id = c.id) THEN 1 ELSE 0 END) FROM customers c;
SELECT id, (SELECT day FROM orders WHERE customer_id = c.id ORDER BY day DESC NULLS LAST LIMIT 1) FROM customers c
  ORDER BY id;
SELECT count(*), max(t) FROM generate_series(TIMESTAMPTZ '2026-03-06 02:30', TIMESTAMPTZ '2026-03-10',
  INTERVAL '1 day') g(t);
SELECT t FROM generate_series(TIMESTAMPTZ '2026-12-01 01:30', '2026-09-01', '-1 month') g(t) ORDER BY 1;
SELECT count(*) FROM generate_series(now() - INTERVAL '400 days', now(), INTERVAL '1 day');
SELECT count(*) FROM generate_series(NULL::timestamptz, now(), INTERVAL '1 day');
SELECT d, n FROM generate_series(TIMESTAMPTZ '2026-01-01', TIMESTAMPTZ '2026-01-09', INTERVAL '1 day') g(d)
  LEFT JOIN (SELECT day AS d, count(*) AS n FROM orders GROUP BY 1) t USING (d) ORDER BY 1;
SELECT count(*) FROM (SELECT date_trunc('day', placed) AS day FROM orders) a NATURAL JOIN (SELECT day FROM orders) b;
SELECT id FROM orders WHERE date_trunc('day', placed) IN (SELECT day FROM orders) ORDER BY 1;
SELECT id FROM orders WHERE day NOT IN (SELECT date_trunc('day', placed)
  FROM orders WHERE placed IS NOT NULL) ORDER BY 1;
SELECT date_trunc('day', placed) FROM orders EXCEPT SELECT day FROM orders ORDER BY 1;
SELECT count(*) FROM (SELECT day FROM orders INTERSECT ALL SELECT date_trunc('day', placed) FROM orders) t;
SELECT TIMESTAMPTZ '2026-03-08 12:00' UNION ALL SELECT DATE '2026-03-09' ORDER BY 1;
SELECT DATE '2026-03-09' UNION ALL SELECT TIMESTAMPTZ '2026-03-08 12:00' ORDER BY 1;
SELECT id, date_trunc('day', placed) IS DISTINCT FROM day FROM orders ORDER BY id;
SELECT TIMESTAMPTZ '2026-11-01 01:30' IS NOT DISTINCT FROM '2026-11-01 01:30';
SELECT TIMESTAMPTZ '2026-03-07 12:00' + (TIMESTAMPTZ '2026-01-03' - TIMESTAMPTZ '2026-01-01');
SELECT TIMESTAMPTZ '2026-03-09 12:00' - (TIMESTAMPTZ '2026-01-03' - TIMESTAMPTZ '2026-01-01');
SELECT id, day - '2026-01-01', placed + '1 day' FROM orders ORDER BY id;
SELECT 'today'::date - 'yesterday'::date, DATE 'tomorrow' - current_date, 'now'::timestamptz = now();
SELECT DATE '2026-01-31' AT TIME ZONE 'Asia/Tokyo';
SELECT to_timestamp(1793484307105 / 1000.0), to_timestamp(-1.105::float8), to_timestamp(1793484307.105::float8);
SELECT id, to_char(shipped - placed, 'DD HH24:MI') FROM orders ORDER BY id;
SELECT status, to_char(sum(shipped - placed), 'DD HH24:MI'), to_char(avg(placed - shipped), 'DD HH24:MI:SS'),
  extract(hour FROM sum(shipped - placed)), sum(shipped - placed) > INTERVAL '10 days' FROM orders GROUP BY 1
  ORDER BY 1;
SELECT id, extract(hour FROM sum(shipped - placed) OVER (ORDER BY id ROWS 3 PRECEDING)) FROM orders ORDER BY id;
SELECT extract(epoch FROM avg(TIMESTAMP '2026-01-01 20:00' - TIMESTAMP '2026-01-01')), count(*),
  extract(epoch FROM sum(TIMESTAMP '2026-01-01 20:00' - TIMESTAMP '2026-01-01')) FROM generate_series(1, 200000);
SELECT avg(x) FROM (VALUES (INTERVAL '1 month'), (INTERVAL '2 days 3 hours'), (NULL)) t(x);
SELECT string_agg(DISTINCT city, ','), string_agg(DISTINCT name, ''), array_agg(DISTINCT age) FROM customers;
SELECT active, jsonb_agg(DISTINCT city) FILTER (WHERE city IS NOT NULL), string_agg(DISTINCT city, ',')
  FILTER (WHERE id > 99) FROM customers GROUP BY 1 ORDER BY 1;
SELECT string_agg(name, ',' ORDER BY name), string_agg(city, ',' ORDER BY id DESC) FROM customers;
SELECT percentile_cont(0.5) WITHIN GROUP (ORDER BY x) FROM (VALUES (0.01::numeric(10,2)), (0.02::numeric(10,2))) v(x);
SELECT (regexp_match('a.com', '(www\.)?(\w+)\.com'))[2], regexp_match('b', '(a)|(B)', 'i'), regexp_match('c', '(a)?b');
SELECT regexp_replace('x 12', '(\d+)', '$1 \1'), regexp_replace('ab', 'a', '[\&]');
SELECT substring('a123' FROM '123'), substr('a123', '3') AS b, substring('a123' FROM 2) AS c;
SELECT id, substring(name FROM left(name, 1) || '.') FROM customers ORDER BY id;
SELECT '{"0": 1}'::jsonb -> 0, '[1]'::jsonb -> '0', '{"0": 2}'::jsonb ->> '0', '[3]'::jsonb ->> 0,
  '[4]'::jsonb #> '{0}';
SELECT id FROM customers WHERE profile->'score' BETWEEN '9' AND '90' ORDER BY id;
SELECT greatest('9'::jsonb, '10'::jsonb);
SELECT id, active = 'true', active <> 'f', active IN ('yes') FROM customers ORDER BY id;
SELECT city, c.id, * FROM customers c WHERE id < 4 ORDER BY c.id;
SELECT 1 AS x, 2 AS x;
SELECT * FROM (SELECT id FROM orders ORDER BY total DESC, id) t LIMIT 3;
WITH t AS (SELECT * FROM orders ORDER BY total DESC, id) SELECT id + 1, status FROM t WHERE id > 9;
SELECT * FROM (SELECT status, count(*) AS n FROM orders GROUP BY 1 ORDER BY 2 DESC, 1) t;
SELECT status, string_agg(id::text, '>'), array_agg(id), count(*) FROM (SELECT id, status FROM orders
  ORDER BY status, total DESC, id) t WHERE id > 3 GROUP BY 1 ORDER BY 1;
WITH t AS (SELECT n % 2 AS rest, n FROM generate_series(1, 30000) g(n) ORDER BY 1, n % 7, n DESC)
  SELECT rest, md5(string_agg(n::text, ',')), (array_agg(n))[9000] FROM t GROUP BY 1 ORDER BY 1;
SELECT id, sum(id) OVER (ROWS 2 PRECEDING), first_value(id) OVER (), rank() OVER (), count(*) OVER ()
  FROM (SELECT id FROM orders ORDER BY total, id) t ORDER BY id;
SELECT c.id, o.x FROM customers c, LATERAL (SELECT id AS x FROM orders WHERE customer_id = c.id ORDER BY total) o
  ORDER BY 1, 2;
SELECT id, (SELECT array_agg(id) FROM (SELECT id FROM orders WHERE customer_id = c.id ORDER BY total DESC, id) t)
  FROM customers c ORDER BY 1;
SELECT c.id, o.ids FROM customers c JOIN (SELECT customer_id, array_agg(id ORDER BY total DESC, id) AS ids FROM orders
  GROUP BY 1) o ON o.customer_id = c.id ORDER BY 1;
SELECT c.id, o.id, n FROM customers c JOIN (SELECT id, customer_id, rank() OVER (PARTITION BY customer_id ORDER BY id)
  AS n FROM orders) o ON o.customer_id = c.id ORDER BY 2;
SELECT length(string_agg(status, ',')), string_agg(id::text, ';' ORDER BY id)
  FROM (SELECT * FROM orders ORDER BY status, id LIMIT 5) t;
SELECT array_agg(id) FROM (SELECT DISTINCT ON (status) status, id FROM orders ORDER BY status DESC, id) t;
SELECT * FROM (SELECT DISTINCT status FROM orders ORDER BY status DESC) t;
SELECT percentile_cont(0.5) WITHIN GROUP (ORDER BY wait) FROM (SELECT avg(shipped - placed) AS wait FROM orders
  GROUP BY status) t;
SELECT count(*) FROM generate_series(TIMESTAMPTZ '2026-01-07', DATE '2026-01-09', INTERVAL '1 day');
SELECT count(*) FROM generate_series(TIMESTAMPTZ '2026-01-07', TIMESTAMP '2026-01-09', INTERVAL '1 hour');
SELECT jsonb_agg(name) FROM (SELECT name FROM customers ORDER BY age DESC, id LIMIT 9) t;
SELECT *, row_number() OVER (), lag(id) OVER (PARTITION BY status) FROM (SELECT id, status FROM orders
  ORDER BY status, total, id) t ORDER BY id;
SELECT id, count(*) OVER (ORDER BY placed RANGE INTERVAL '10 days' PRECEDING),
  count(*) OVER (ORDER BY placed RANGE INTERVAL '900 hours' PRECEDING), rank() OVER (ORDER BY placed)
  FROM orders ORDER BY id;
SELECT id, count(*) OVER (ORDER BY day RANGE INTERVAL '10 days' PRECEDING), rank() OVER (ORDER BY day)
  FROM orders ORDER BY id;
SELECT avg(shipped - placed), sum(shipped - placed) FROM orders WHERE id < 0;
SELECT trunc(60.35, 1)::text, trunc(60.35)::text;
SELECT status, customer_id % 2, count(*) FROM orders GROUP BY ROLLUP (1, 2) ORDER BY 1, 2, 3;
SELECT status, count(*) FROM orders GROUP BY GROUPING SETS ((1), ()) ORDER BY 1, 2;
SELECT ARRAY['a', 'b'] && '{b,c}', ARRAY[1, 2] @> '{2}', '{1,3}' <@ ARRAY[1, 2];
SELECT 'a_b' LIKE 'a/_%' ESCAPE '/', 'axb' LIKE 'a/_%' ESCAPE '/', 'A\b' ILIKE 'a\b' ESCAPE '!',
  '/' LIKE '//' ESCAPE '/';
""".lstrip().split(";\n")[:-1]
