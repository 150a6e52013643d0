//! Reads across shards are atomic without a loan, also in transactions.

use super::{ROUND_TRIP, check_idle, locks, measure, nodes, pipeline, replies, run, send, spread};
use crate::sim::world::Entrance;
use crate::sim::world::connection::Format;

#[test]
fn fifty_reads_across_shards_take_two_rounds_and_no_lock() {
    let (mut world, [x, y]) = spread();
    let text = pipeline(|at| format!("MSET {} {at} {} y", x[at], y[at]));
    run(&mut world, 1, &format!("{text}HSET c:hash field value"));
    let read = |at: usize| match at % 5 {
        0 => (format!("MGET {} {}", x[at], y[at]), format!("*2 {at} y")),
        1 => (format!("GET {}", x[at]), at.to_string()),
        2 => (format!("EXISTS {} {} c:none", x[at], y[at]), "2".into()),
        3 => ("HGETALL c:hash".into(), "*2 field value".into()),
        _ => ("GET c:hash".into(), "-WRONGTYPE".into()),
    };
    for node in nodes(&world) {
        let client = world.open(Entrance::Node(node), Format::Resp2);
        // The node learns the length of the replies.
        measure(&mut world, client, &pipeline(|at| read(at).0));
        let (replies, locks, trips) = measure(&mut world, client, &pipeline(|at| read(at).0));
        for (at, reply) in replies.iter().enumerate() {
            assert!(reply.starts_with(&read(at).1), "{at}: {reply}");
        }
        assert!(
            locks == 0 && trips <= 3,
            "{locks} locks, {trips} round trips"
        );
    }
    check_idle(world);
}

#[test]
fn transactions_that_only_read_take_no_lock_unless_they_read_times_or_have_watches() {
    let (mut world, [x, y]) = spread();
    let text = pipeline(|at| format!("MSET {} {at} {} y", x[at], y[at]));
    run(&mut world, 1, &format!("{text}HSET hash field value"));
    let read = |at: usize| {
        let (a, b) = (&x[at], &y[at]);
        let (commands, reply) = match at % 4 {
            0 => (format!("GET {a}\nGET {b}"), format!("*2 {at} y")),
            1 => (format!("GET {a}\nSTRLEN {}", x[0]), format!("*2 {at} 1")),
            2 => (
                format!("EXISTS {a} {b} none\nHGETALL hash\nMGET {b} {a}"),
                format!("*3 2 *2 field value *2 y {at}"),
            ),
            _ => (format!("GET {b}\nLLEN {a}"), "*2 y -WRONGTYPE".into()),
        };
        (format!("MULTI\n{commands}\nEXEC"), reply)
    };
    for node in nodes(&world) {
        let client = world.open(Entrance::Node(node), Format::Resp2);
        measure(&mut world, client, &pipeline(|at| read(at).0));
        let (replies, locks, trips) = measure(&mut world, client, &pipeline(|at| read(at).0));
        for (at, reply) in replies.iter().enumerate() {
            assert!(reply.starts_with(&read(at).1), "{at}: {reply}");
        }
        assert!(
            locks == 0 && trips <= 3,
            "{locks} locks, {trips} round trips"
        );
        let (a, b) = (&x[0], &y[0]);
        for (text, reply) in [
            (format!("MULTI\nPTTL {a}\nPTTL {b}\nEXEC"), "*2 -1 -1"),
            (
                format!("WATCH {a}\nMULTI\nGET {a}\nGET {b}\nEXEC"),
                "*2 0 y",
            ),
        ] {
            let (replies, locks, _) = measure(&mut world, client, &text);
            assert_eq!((&replies[replies.len() - 1][..], locks), (reply, 1));
        }
    }
    check_idle(world);
}

#[test]
fn a_watch_is_broken_by_a_bitfield_that_only_extends_its_key() {
    let (mut world, [x, _]) = spread();
    let (key, watcher) = (&x[0], world.connect(1));
    measure(&mut world, watcher, &format!("SET {key} 1\nWATCH {key}"));
    let extend = format!("BITFIELD {key} OVERFLOW FAIL SET u8 800 999\nSTRLEN {key}");
    assert_eq!(run(&mut world, 2, &extend), ["*1 (nil)", "101"]);
    let text = format!("MULTI\nSTRLEN {key}\nEXEC");
    assert_eq!(measure(&mut world, watcher, &text).0, ["(nil)"]);
}

#[test]
fn pipelined_transactions_that_read_a_changing_key_share_a_few_loans() {
    let (mut world, [x, y]) = spread();
    let (writer, reader) = (
        world.connect(1),
        world.open(Entrance::Node(2), Format::Resp2),
    );
    let text = pipeline(|_| format!("MULTI\nGET {}\nGET {}\nEXEC", x[0], y[0]));
    measure(&mut world, reader, &text);
    let before = locks(&world);
    world.send(reader, text.trim_end());
    for _ in 0..300 {
        world.send(writer, &format!("INCR {}", y[0]));
        world.run_for(ROUND_TRIP / 4);
    }
    assert!((1..=2).contains(&(locks(&world) - before)));
    let replies = replies(&mut world, reader, &text);
    assert!(replies.iter().all(|it| it.starts_with("*2 (nil) ")));
}

#[test]
fn pipelined_reads_of_changing_keys_are_atomic_and_never_go_back() {
    let (mut world, [x, y]) = spread();
    let (a, b) = (&x[0], &y[0]);
    let writes = (1..40).map(|it| format!("MSET {a} {it} {b} {it}\nOBJECT ENCODING {a}\n"));
    send(&mut world, 1, &writes.collect::<String>());
    let text = pipeline(|at| match at % 10 {
        9 => format!("MGET {a} {a}"),
        2 | 3 | 7 => format!("MULTI\nGET {a}\nGET {b}\nEXEC"),
        _ => format!("MGET {a} {b}"),
    });
    let mut values = Vec::new();
    let read = |(node, format)| {
        let client = world.open(Entrance::Node(node), format);
        world.send(client, text.trim_end());
        replies(&mut world, client, &text)
    };
    for reply in [(2, Format::Resp2), (3, Format::Line)].map(read).concat() {
        let words: Vec<&str> = reply.split(' ').collect();
        assert_eq!(words[1], words[2]);
        values.push(words[1].parse().unwrap_or(0));
    }
    assert!(values.is_sorted() && values[0] < values[99], "{values:?}");
}
