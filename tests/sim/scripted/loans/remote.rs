//! Units on remote keys and on partial listings: their replies, their work, and their times.

use std::collections::BTreeSet;
use std::time::Duration;

use marline::disk::header::REMOTE_FORMAT;

use super::{SECOND, cluster, finish, reply, send, until};
use crate::settings::seed;
use crate::sim::moves;
use crate::sim::world::World;
use crate::sim::world::plan::Plan;

/// Bytes that the grants and returns of a small unit may have, in all of its rounds.
const UNIT_BYTES_MAX: u64 = 6 << 10;
/// Elements of a key that is too large to be copied.
const ELEMENTS: usize = 2_000;

/// Units whose commands are separated by `;`. Keys with the tag `{c}` or `{a}` are large, the others small.
const SMALL_UNITS: &[&str] = &[
    "ZSCORE {c}z e7; HGET {a}h e8; SISMEMBER {c}s e9; LINDEX {a}l 3; GETRANGE {c}t 5 9; XLEN {a}x; TTL b",
    "ZADD {c}z 0.5 new; ZRANK {c}z new; ZRANGE {c}z 0 2 WITHSCORES; ZREMRANGEBYSCORE {c}z 0 1; INCR b",
    "HSET {c}h e1 x y z; HINCRBY {c}h e2 5; HDEL {c}h e3; HLEN {c}h; HMGET {c}h e1 e3; SET b 1",
    "LPUSH {c}l x; RPOP {c}l 2; LSET {c}l 1 y; LRANGE {c}l 0 2; LPUSH {c}z wrong; SADD {a}s x e1; SREM {a}s e2",
    "SETRANGE {c}t 7 abc; APPEND {c}t end; SETBIT {a}t 9 1; STRLEN {c}t; GETRANGE {c}t -5 -1; BITFIELD {a}t GET u8 8",
    "XADD {c}x 99999-1 k v; XREADGROUP GROUP g one COUNT 2 STREAMS {c}x >; XACK {c}x g 1-1; XPENDING {c}x g; GET b",
    "XREADGROUP GROUP g two COUNT 1 STREAMS {c}x {a}x {c}x > > >; XREADGROUP GROUP g two STREAMS {a}x {c}x 0 0",
    "XREADGROUP GROUP absent two STREAMS {c}x {a}x > >; XREAD COUNT 2 STREAMS {c}x {a}x f 5-1 + 0",
    "XREAD STREAMS {c}x {a}x $ $; XREAD STREAMS {c}x {a}l 0 0; XTRIM {a}x MINID 3; XRANGE {a}x - + COUNT 1",
    "LMOVE {c}l {a}l LEFT RIGHT; RPOPLPUSH {a}l f",
    "LMOVE f {c}l LEFT LEFT; LMOVE {c}l {c}l RIGHT LEFT; LMOVE {c}l {a}z LEFT LEFT",
    "SMOVE {c}s {a}s e2; SMOVE {c}s {b}s e4; SMOVE {c}s {a}s absent; SMOVE {b}s {a}s e4; SCARD {a}s",
    "BLPOP g {c}l {a}l 0; BZPOPMAX g {a}z 0; LMPOP 2 g {a}l RIGHT COUNT 2; ZMPOP 2 g {c}z MIN COUNT 2; BLPOP {c}z b 0",
    "SADD {b}few e5 e6 other; SINTERCARD 2 {c}s {b}few; SDIFF {b}few {a}s {c}s; ZINTER 2 {c}z {b}few WITHSCORES",
    "ZRANGESTORE {b}top {c}z 0 2 REV; ZRANGESTORE {b}none {c}l 0 2; ZRANGE {b}top 0 -1 WITHSCORES",
    "EXISTS {c}l {a}z d; TYPE {c}x; TOUCH {c}h {a}h; MGET {c}l b; MSETNX {c}l 1 d 2; COPY b {a}l; SET {c}l 1 NX",
    "PEXPIRE {c}h 500000; PTTL {c}h; PERSIST {c}h; TTL {c}h; HPEXPIRE {a}h 500000 FIELDS 1 e1; HPTTL {a}h FIELDS 2 e1 e2",
    "RPUSH {c}l last; SWAPDB 0 1; LLEN {c}l; SELECT 1; RPOP {c}l; SWAPDB 1 0; SELECT 0; LINDEX {c}l -1",
    "EVAL \"local top = redis.call('ZRANGE', '{c}z', 0, 0)[1] return redis.call('HINCRBY', '{a}h', top, 1)\" 0",
    "EVAL \"local n = 0 for i = 20, 24 do n = n + redis.call('HGET', KEYS[1], 'e' .. i) end return n\" 2 {c}h b",
    "RPUSH {c}l x; DEL {c}l {a}z; RPUSH {c}l y; LRANGE {c}l 0 -1; MSET {a}l 1 {c}z 2; RENAME b {c}s; MGET {a}l {c}z {c}s",
    "HSET {c}h x y; FLUSHDB; HSET {c}h z z; HLEN {c}h; XLEN {a}x; DBSIZE",
];

/// Runs a script with this body, in the shard of a tag.
pub(super) fn fill(world: &mut World, tag: &str, body: &str) {
    let script = format!("EVAL \"local t = KEYS[1] {body} return 1\" 1 {tag}");
    assert_eq!(world.request(1, &script), "1");
}

/// Creates a key of each type with this tag.
fn fill_types(world: &mut World, tag: &str, count: usize) {
    let body = format!(
        "for i = 1, {count} do local e = 'e' .. i redis.call('ZADD', t .. 'z', i, e) redis.call('HSET', t .. 'h', e, i) \
         redis.call('SADD', t .. 's', e) redis.call('RPUSH', t .. 'l', e .. '-padding') \
         redis.call('XADD', t .. 'x', i .. '-1', e, i) end \
         redis.call('SET', t .. 't', string.rep('0123456789', {count})) redis.call('XGROUP', 'CREATE', t .. 'x', 'g', 0)"
    );
    fill(world, tag, &body);
}

/// Creates the list `c` in shard 1.
fn fill_list(world: &mut World) {
    let body = format!("for i = 1, {ELEMENTS} do redis.call('RPUSH', t, 'element-' .. i) end");
    fill(world, "c", &body);
}

/// The reply to a transaction whose commands are separated by `;`.
pub(super) fn transaction(world: &mut World, node: usize, commands: &str) -> String {
    assert_eq!(world.request(node, "MULTI"), "OK");
    for command in commands.split("; ") {
        assert_eq!(world.request(node, command), "QUEUED", "{command}");
    }
    world.request(node, "EXEC")
}

/// The bytes of all grants and returns, after the returns have arrived.
pub(super) fn lent_bytes(world: &mut World) -> u64 {
    let has_locks = |world: &World, node, shard| {
        let keyspace = &world.node(node).unwrap().engine.keyspace;
        keyspace.ledger(shard).has_locks()
    };
    world.run_until("all locks have ended", |world| {
        (0..world.shard_count()).all(|shard| world.nodes().all(|it| !has_locks(world, it, shard)))
    });
    let bytes = |node| world.node(node).unwrap().metrics.stats.loans.bytes;
    world.nodes().map(bytes).sum()
}

/// The reply to a transaction whose grants and returns must be small.
fn small_transaction(world: &mut World, commands: &str) -> String {
    let before = lent_bytes(world);
    let reply = transaction(world, 1, commands);
    let bytes = lent_bytes(world) - before;
    assert!(
        bytes <= UNIT_BYTES_MAX,
        "{commands} has copied {bytes} bytes"
    );
    reply
}

pub(super) fn three_nodes(shards: u16) -> World {
    World::bootstrapped(Plan {
        shards,
        ..Plan::new(seed())
    })
}

#[test]
fn small_units_copy_no_large_key_and_reply_as_one_shard() {
    for count in [ELEMENTS, 4 * ELEMENTS] {
        let (mut one, mut three) = (three_nodes(1), three_nodes(3));
        for world in [&mut one, &mut three] {
            fill_types(world, "{c}", count);
            fill_types(world, "{a}", count);
        }
        for commands in SMALL_UNITS {
            let expected = transaction(&mut one, 1, commands);
            assert_eq!(
                small_transaction(&mut three, commands),
                expected,
                "{commands}"
            );
        }
        finish(three, "DBSIZE -> 1");
    }
}

#[test]
fn units_that_need_whole_values_get_the_images_of_their_earlier_writes() {
    let (mut one, mut three) = (three_nodes(1), three_nodes(3));
    for world in [&mut one, &mut three] {
        fill_types(world, "{c}", ELEMENTS);
    }
    for commands in [
        "SADD {c}s x; SUNIONSTORE a {c}s b; SREM {c}s x e1; SDIFFSTORE b a {c}s; SCARD {c}s",
        "RPOP {c}l; RENAME {c}l d; RPUSH {c}l x; LLEN d; COPY {c}x f; XADD {c}x 99999-1 k v; XLEN f",
        "EVAL \"local e = 'e1' for i = 1, 300 do e = 'e' .. redis.call('HINCRBY', '{c}h', e, 1) end return e\" 0",
        "HGET {c}h e200; LLEN {c}l; XLEN {c}x; SISMEMBER {c}s e1; SCARD a",
    ] {
        let expected = transaction(&mut one, 1, commands);
        assert_eq!(transaction(&mut three, 1, commands), expected, "{commands}");
    }
    let reruns = |node| three.node(node).unwrap().metrics.stats.loans.reruns;
    assert!(three.nodes().map(reruns).sum::<u64>() < 30);
}

#[test]
fn an_image_arrives_in_pieces_and_only_its_operations_return() {
    const COUNT: usize = 20 * ELEMENTS;
    let (mut world, [main, x, _]) = cluster("always");
    let body = format!("for i = 1, {COUNT} do redis.call('SADD', t, 'member-' .. i) end");
    fill(&mut world, "c", &body);
    let script = "EVAL \"local e = redis.call('SPOP', 'c') redis.call('SADD', 'c', 'x') redis.call('SET', 'b', e) \
                  return redis.call('SUNIONSTORE', 'f', 'c')\" 2 b c";
    let bytes = |world: &World| world.node(x).unwrap().metrics.stats.loans.bytes;
    let (client, mut before, mut largest) = (send(&mut world, main, script), 0, 0);
    world.run_until("the unit has returned its key", |world| {
        largest = largest.max(bytes(world) - std::mem::replace(&mut before, bytes(world)));
        let ledger = world.node(x).unwrap().engine.keyspace.ledger(1);
        before > 0 && !ledger.has_locks()
    });
    assert!(
        largest < 70 << 10 && before > 400 << 10,
        "{largest} of {before} bytes at once"
    );
    assert_eq!(reply(&mut world, client), COUNT.to_string());
    let popped = world.request(main, "GET b");
    let check = format!("SMISMEMBER c x {popped}; SMISMEMBER f x {popped}; SINTERCARD 2 c f");
    assert_eq!(
        transaction(&mut world, main, &check),
        format!("*3 *2 1 0 *2 1 0 {COUNT}")
    );
    finish(world, &format!("SCARD c -> {COUNT}"));
}

#[test]
fn an_image_begins_again_if_its_key_was_unlocked_between_two_pieces() {
    let (mut world, [main, x, _]) = cluster("always");
    let body = format!(
        "for i = 1, {} do redis.call('RPUSH', t, 'element-' .. i) end",
        20 * ELEMENTS
    );
    fill(&mut world, "c", &body);
    // The attempt ends when this key expires.
    fill_types(&mut world, "{a}", ELEMENTS);
    assert_eq!(world.request(main, "PEXPIRE {a}l 450"), "1");
    let client = send(
        &mut world,
        main,
        "EVAL \"return redis.call('COPY', 'c', 'b')\" 3 b c {a}l",
    );
    until(&mut world, (x, 1), super::is_locked);
    let popper = send(&mut world, x, "LPOP c");
    assert_eq!(reply(&mut world, popper), "element-1");
    assert_eq!(reply(&mut world, client), "1");
    let ends = "LLEN b; LINDEX b 0; LINDEX b -1";
    assert_eq!(
        transaction(&mut world, main, ends),
        "*3 39999 element-2 element-40000"
    );
}

#[test]
fn a_key_that_becomes_a_string_between_two_attempts_is_copied_as_one() {
    let (mut world, [main, x, _]) = cluster("always");
    let body = "for i = 1, 40000 do redis.call('RPUSH', t, 'element-' .. i) end";
    fill(&mut world, "c", body);
    // The attempt ends when this key expires.
    fill_types(&mut world, "{a}", ELEMENTS);
    assert_eq!(world.request(main, "PEXPIRE {a}l 450"), "1");
    let script = "EVAL \"return redis.call('COPY', 'c', 'b')\" 3 b c {a}l";
    let client = send(&mut world, main, script);
    until(&mut world, (x, 1), super::is_locked);
    let writer = send(&mut world, x, &format!("SET c {}", "x".repeat(20_000)));
    assert_eq!(reply(&mut world, writer), "OK");
    assert_eq!(reply(&mut world, client), "1");
    finish(world, "STRLEN b -> 20000");
}

#[test]
fn the_first_return_of_operations_raises_the_format_of_all_logs() {
    let (mut world, [main, ..]) = cluster("always");
    fill_list(&mut world);
    for (command, is_raised) in [("LLEN c; INCR b", false), ("LPOP c; INCR b", true)] {
        transaction(&mut world, main, command);
        lent_bytes(&mut world);
        for node in world.nodes() {
            let format = world.node(node).unwrap().engine.log.version();
            assert_eq!(format >= REMOTE_FORMAT, is_raised);
        }
    }
}

#[test]
fn random_members_and_new_ids_are_those_of_the_reply_whichever_leader_is_lost() {
    let script = "EVAL \"local e = redis.call('SPOP', '{c}s') local id = redis.call('XADD', '{c}x', '*', 'e', e) \
                  redis.call('HSET', '{c}h', 'id', id) redis.call('RPUSH', 'b', e) return e .. '/' .. id\" 1 b";
    for (lost, step) in (0..2).flat_map(|lost| (0..6).map(move |step| (lost, step))) {
        let (mut world, leaders) = cluster("always");
        fill_types(&mut world, "{c}", ELEMENTS);
        let client = send(&mut world, leaders[2], script);
        world.run_for(Duration::from_millis(100 + 130 * step));
        world.isolate(leaders[lost]);
        let result = reply(&mut world, client);
        let (member, id) = result.split_once('/').unwrap();
        let check = format!(
            "SCARD {{c}}s; SISMEMBER {{c}}s {member}; XLEN {{c}}x; XRANGE {{c}}x {id} +; HGET {{c}}h id; LRANGE b 0 -1"
        );
        let (less, more) = (ELEMENTS - 1, ELEMENTS + 1);
        assert_eq!(
            transaction(&mut world, leaders[2], &check),
            format!("*6 {less} 0 {more} *1 *2 {id} *2 e {member} {id} *1 {member}")
        );
        finish(world, "LLEN b -> 1");
    }
}

#[test]
fn a_return_finds_a_key_that_has_expired_since_its_lock() {
    let (mut world, [main, x, y]) = cluster("always");
    fill_list(&mut world);
    assert_eq!(world.request(y, "READONLY"), "OK");
    assert_eq!(world.request(x, "PEXPIRE c 500"), "1");
    let script = "EVAL \"redis.call('RPUSH', 'c', 'x') return redis.call('PERSIST', 'c')\" 2 b c";
    let client = send(&mut world, main, script);
    until(&mut world, (main, 0), |it| !it.latest().outbox().is_empty());
    world.clog(main, x, 3 * SECOND / 4);
    world.run_for(SECOND / 2);
    // A later entry lets the replicas remove the keys that have expired by now.
    assert_eq!(world.request(x, "SET g 1"), "OK");
    world.run_for(SECOND / 10);
    assert_eq!(world.request(y, "LLEN c"), "0");
    assert_eq!(reply(&mut world, client), "1");
    finish(world, &format!("LLEN c -> {}", ELEMENTS + 1));
}

#[test]
fn a_unit_does_not_find_a_key_that_has_expired_before_its_last_run() {
    let (mut world, [main, x, _]) = cluster("always");
    fill_list(&mut world);
    assert_eq!(world.request(x, "PEXPIRE c 400"), "1");
    let client = send(&mut world, main, "LMOVE c b LEFT LEFT");
    world.run_until("the lender has answered both rounds", |it| {
        it.node(x).unwrap().metrics.stats.loans.calls > 0
    });
    world.pause(main);
    world.run_for(SECOND / 2);
    world.resume(main);
    assert_eq!(reply(&mut world, client), "(nil)");
    finish(world, "DBSIZE -> 0");
}

#[test]
fn a_script_that_is_undone_returns_no_operation() {
    let (mut world, [main, ..]) = cluster("always");
    fill_list(&mut world);
    let script = "EVAL \"redis.call('RPOP', 'c') local s = string.rep('x', 2^24) \
                  return s..s..s..s..s..s..s..s..s..s..s..s..s..s..s..s..s\" 2 b c";
    assert!(world.request(main, script).ends_with("nothing was changed"));
    finish(world, &format!("LLEN c -> {ELEMENTS}"));
}

#[test]
fn a_script_ends_although_its_calls_change_while_it_borrows() {
    let (mut world, [main, ..]) = cluster("always");
    fill_list(&mut world);
    let (counter, before) = (world.connect(main), lent_bytes(&mut world));
    for value in [
        "redis.call('INCR', 'b')",
        "redis.call('TIME')[2]",
        "math.random(1e9)",
    ] {
        let script =
            format!("EVAL \"local n = {value} redis.call('RPUSH', 'c', n) return n\" 2 b c");
        let client = send(&mut world, main, &script);
        let pushed = (0..600).find_map(|_| {
            world.send(counter, "INCR b");
            world.wait_for_line(client, Duration::from_millis(5))
        });
        assert_eq!(Some(world.request(main, "RPOP c")), pushed, "{value}");
    }
    assert!(lent_bytes(&mut world) - before < UNIT_BYTES_MAX);
}

#[test]
fn blocked_clients_of_large_streams_are_served_without_images() {
    let (mut world, [main, x, y]) = cluster("always");
    fill_types(&mut world, "{c}", ELEMENTS);
    fill_types(&mut world, "{a}", ELEMENTS);
    let groups = "XGROUP SETID {c}x g $; XGROUP SETID {a}x g $";
    assert_eq!(transaction(&mut world, main, groups), "*2 OK OK");
    let reader = send(&mut world, x, "XREAD BLOCK 0 STREAMS {c}x {a}x $ $");
    let consumer = send(
        &mut world,
        y,
        "XREADGROUP GROUP g new BLOCK 0 STREAMS {c}x {a}x > >",
    );
    world.run_for(2 * SECOND);
    assert!(
        world
            .request(main, "XINFO CONSUMERS {c}x g")
            .starts_with("*1 *8 name new ")
    );
    assert_eq!(world.request(main, "XADD {a}x 99999-1 k v"), "99999-1");
    let entry = "*2 {a}x *1 *2 99999-1 *2 k v";
    for client in [reader, consumer] {
        assert_eq!(reply(&mut world, client).replace('"', ""), entry);
    }
    assert!(lent_bytes(&mut world) < UNIT_BYTES_MAX);
    finish(world, "XACK {a}x g 99999-1 -> 1");
}

#[test]
fn a_write_to_a_remote_key_breaks_its_watches_and_serves_its_blocked_clients() {
    let (mut world, [main, x, y]) = cluster("always");
    fill_types(&mut world, "{c}", ELEMENTS);
    let blocked = send(&mut world, y, "XREAD BLOCK 0 STREAMS {c}x $");
    assert_eq!(world.request(x, "WATCH {c}z"), "OK");
    assert_eq!(
        transaction(&mut world, main, "ZSCORE {c}z e1; ZREM {c}z absent; INCR b"),
        "*3 1 0 1"
    );
    assert_eq!(
        transaction(&mut world, x, "ZINCRBY {c}z 1 e1; INCR b"),
        "*2 2 2"
    );
    assert_eq!(world.request(x, "WATCH {c}z"), "OK");
    let writes = "ZREM {c}z e2; XADD {c}x 99999-1 k v; INCR b";
    assert_eq!(transaction(&mut world, main, writes), "*3 1 99999-1 3");
    assert_eq!(
        transaction(&mut world, x, "ZINCRBY {c}z 1 e1; INCR b"),
        "(nil)"
    );
    assert!(reply(&mut world, blocked).ends_with("99999-1 *2 k v"));
}

/// Three shards with the keys `k1` to `k2000`, which were created with them or have been spread.
fn many_keys(is_spread: bool) -> World {
    let mut world = three_nodes(if is_spread { 1 } else { 3 });
    let pairs: String = (1..=ELEMENTS).map(|it| format!(" k{it} 1")).collect();
    assert_eq!(world.request(1, &format!("MSET{pairs}")), "OK");
    for words in ["RESHARD 3", "SPREAD \"\""]
        .into_iter()
        .filter(|_| is_spread)
    {
        assert_eq!(world.request(1, &format!("CLUSTER {words}")), "OK");
        moves::finish(&mut world);
    }
    world
}

#[test]
fn commands_on_all_keys_copy_only_the_names_that_they_return() {
    for is_spread in [false, true] {
        let world = &mut many_keys(is_spread);
        let sizes = "DBSIZE; DEL k1 k2 k3; MSET a 1 b 1 c 1 k4 2; DBSIZE; SWAPDB 0 1; DBSIZE; SWAPDB 1 0; DBSIZE";
        assert_eq!(
            small_transaction(world, sizes),
            "*8 2000 3 OK 2000 OK 0 OK 2000"
        );
        let found = small_transaction(world, "DEL k1990; SET k199x 1; KEYS k199[0-2x]");
        let found: BTreeSet<&str> = found.split(' ').collect();
        assert_eq!(found, ["*3", "1", "OK", "k1991", "k1992", "k199x"].into());
        let slot = world.request(1, "CLUSTER KEYSLOT a");
        let in_slot = format!("SET {{a}}2 1; CLUSTER GETKEYSINSLOT {slot} 9; GET c");
        assert!(small_transaction(world, &in_slot).contains(" a"));
        let random = "EVAL \"return redis.call('RANDOMKEY')\" 0";
        let keys: BTreeSet<String> = (0..20).map(|_| small_transaction(world, random)).collect();
        let shards = keys.iter().map(|it| world.shard_of(&it[3..]));
        assert!(
            keys.len() > 15 && shards.collect::<BTreeSet<u16>>().len() > 1,
            "{keys:?}"
        );
        assert!(small_transaction(world, "SCAN 0 COUNT 10; GET c").contains(" k"));
        let flush = "FLUSHDB; DBSIZE; SET c 1; RANDOMKEY; KEYS *";
        assert_eq!(small_transaction(world, flush), "*5 OK 0 OK c *1 c");
    }
}

#[test]
fn scans_within_units_return_each_key_once() {
    for is_spread in [false, true] {
        let world = &mut many_keys(is_spread);
        let (mut cursor, mut found) = ("0".to_owned(), Vec::new());
        while found.is_empty() || cursor != "0" {
            let reply = transaction(world, 1, &format!("SCAN {cursor} COUNT 150; GET k7"));
            let words: Vec<&str> = reply.split(' ').collect();
            found.extend(
                words
                    .iter()
                    .filter_map(|it| it.strip_prefix('k')?.parse::<usize>().ok()),
            );
            words[2].clone_into(&mut cursor);
        }
        found.sort_unstable();
        assert!(found.into_iter().eq(1..=ELEMENTS));
        let script = "EVAL \"local c, n = '0', 0 repeat local r = redis.call('SCAN', c, 'MATCH', 'k1*') c = r[1] \
                      for _, k in ipairs(r[2]) do n = n + redis.call('DEL', k) end until c == '0' return n\" 0";
        assert_eq!(world.request(1, script), "1111");
        assert_eq!(world.request(1, "DBSIZE"), "889");
    }
}
