//! Connection slots: ids of closed connections stay invalid when their slot is reused.

use marline_net::reactor::limits::{Limits, ListenOptions};

use super::harness::{ANY, Acts, Env, Pair, Probes, echo};

pub fn a_stale_id_does_not_affect_the_new_connection_in_its_slot<E: Env>() {
    let mut pair = Pair::<E>::new();
    let addr = pair.listen(echo());
    pair.connect(
        addr,
        Acts::default()
            .made(|cx| cx.net.write(b"a"))
            .data(|cx, _| cx.net.lose_connection()),
    );
    pair.run_until("the first connection was closed", |pair| {
        pair.server.app().lost.len() == 1
    });
    pair.run_until_empty();
    pair.connect(addr, Acts::default());
    pair.run_until("the second connection is open", |pair| {
        pair.server.app().conns.len() == 2 && pair.client.app().conns.len() == 2
    });
    let [old, new] = pair.server.app().conns[..] else {
        panic!()
    };
    assert_eq!(old.index(), new.index(), "the slot was reused");
    assert_ne!(old, new);
    pair.server.with(|cx| {
        assert!(!cx.net.write_to(old, b"stale"));
        cx.net.post(old, "stale".into());
        cx.net.lose(old);
        cx.net.abort(old);
        assert_eq!(cx.net.out_len_of(old), 0);
        assert!(cx.net.write_to(new, b"current"));
    });
    pair.run_until("the second connection received its data", |pair| {
        pair.client.app().data == b"acurrent"
    });
    assert!(pair.server.app().count("stale") == 0);
    assert_eq!(
        pair.server.app().lost.len(),
        1,
        "the second connection was closed"
    );
    pair.client.with(|cx| cx.net.lose(cx.app.conns[1]));
    pair.run_until_empty();
}

pub fn churn_leaks_no_connections<E: Env>() {
    let mut pair = Pair::<E>::new();
    let addr = pair.listen(Acts::default().data(|cx, data| {
        cx.net.write(data);
        match cx.net.random() % 4 {
            0 => cx.net.abort_connection(),
            1 => cx.net.lose_connection(),
            2 => {
                // Any connection, open or closed.
                let at = cx.net.random() as usize % cx.app.conns.len();
                cx.net.abort(cx.app.conns[at]);
            }
            _ => {}
        }
    }));
    let client = Acts::default()
        .made(|cx| cx.net.write(b"hello"))
        .data(|cx, _| {
            if cx.net.random().is_multiple_of(2) {
                cx.net.abort_connection();
            } else {
                cx.net.lose_connection();
            }
        });
    for _ in 0..20 {
        for _ in 0..15 {
            pair.connect(addr, client.clone());
        }
        for _ in 0..8 {
            pair.round();
        }
    }
    pair.run_until("all attempts ended", |pair| {
        let app = pair.client.app();
        app.lost.len() + app.failed.len() == 300
    });
    pair.run_until_empty();
}

pub fn queued_events_of_closed_connections_are_ignored<E: Env>() {
    // With a few bytes per turn, ids stay in the queue while their slots are reused: each connection has unread input
    // when it is aborted, and the next turn accepts a connection into its slot.
    let limits = Limits {
        read_bytes_per_connection: 1,
        read_bytes_per_turn: 2,
        ..Limits::default()
    };
    let mut pair = Pair::<E>::with_limits(limits);
    let addr = pair.listen(Acts::default().data(|cx, data| {
        if data == b"k" {
            cx.net.abort_connection();
        }
        if data == b"e" {
            cx.net.write(b"e");
        }
    }));
    let aborted = Acts::default().made(|cx| cx.net.write(b"kxxxxxxxxxxxxxxxxxxx"));
    let querying = Acts::default()
        .made(|cx| cx.net.write(b"..e"))
        .data(|cx, _| cx.net.lose_connection());
    for _ in 0..30 {
        pair.connect(addr, aborted.clone());
        pair.connect(addr, querying.clone());
        for _ in 0..5 {
            pair.round();
        }
    }
    pair.run_until("all connections were closed", |pair| {
        pair.client.app().lost.len() == 60
    });
    pair.run_until_empty();
    assert_eq!(
        pair.client.app().data.len(),
        30,
        "a query was not answered exactly once"
    );
    let slots = pair
        .server
        .app()
        .conns
        .iter()
        .map(|id| id.index())
        .max()
        .unwrap();
    assert!(slots < 50, "slots were not reused: {slots}");
}

pub fn messages_arrive_in_order_and_not_after_the_close<E: Env>() {
    let mut pair = Pair::<E>::new();
    let addr = pair.listen(Acts::default().data(|cx, _| {
        let id = cx.net.id();
        for word in ["one", "two", "three"] {
            cx.net.post(id, word.into());
        }
        assert!(cx.app.count("one") == 0, "delivered within the callback");
    }));
    pair.connect(addr, Acts::default().made(|cx| cx.net.write(b"x")));
    pair.run_until("the messages arrived", |pair| {
        pair.server.app().lines.ends_with(&["three".into()])
    });
    let lines: Vec<&str> = pair.server.app().lines[2..]
        .iter()
        .map(String::as_str)
        .collect();
    assert_eq!(
        lines,
        ["message", "one", "message", "two", "message", "three"]
    );
    pair.server.with(|cx| {
        let id = cx.app.conns[0];
        cx.net.post(id, "late".into());
        cx.net.lose(id);
    });
    pair.run_until_empty();
    assert!(pair.server.app().count("late") == 0);
}

pub fn connections_beyond_the_accept_budget_wait_for_the_next_turn<E: Env>() {
    let mut pair = Pair::<E>::with_limits(Limits {
        accepts_per_turn: 4,
        ..Limits::default()
    });
    let addr = pair.listen(echo());
    for _ in 0..50 {
        pair.connect(addr, Acts::default());
    }
    // All connections are waiting before the server runs a turn.
    pair.run_client_only();
    let turns = pair.server.with(|cx| cx.net.stats().turns);
    pair.run_until("all are accepted", |pair| {
        let accepted = pair.server.app().conns.len() as u64;
        let turns = pair.server.with(|cx| cx.net.stats().turns) - turns;
        assert!(accepted <= 4 * turns, "{accepted} in {turns} turns");
        accepted == 50
    });
    pair.client.with(|cx| cx.net.stop_now());
    pair.run_until_empty();
}

pub fn refused_connections_receive_the_refusal_message<E: Env>() {
    let mut pair = Pair::<E>::with_limits(Limits {
        connections_max: 2,
        ..Limits::default()
    });
    let mut factory = Probes::boxed(echo());
    factory.refuse = Some(b"-ERR max number of clients reached\r\n");
    let addr = pair
        .server
        .listen(&ListenOptions::new(ANY), factory)
        .unwrap()
        .1;
    for _ in 0..2 {
        pair.connect(addr, Acts::default());
    }
    pair.run_until("two connections are open", |pair| {
        pair.server.app().conns.len() == 2
    });
    for _ in 0..3 {
        pair.connect(addr, Acts::default().made(|cx| cx.net.write(b"PING\r\n")));
    }
    pair.run_until("three connections were refused", |pair| {
        pair.client.app().lost.len() == 3
    });
    let (mut received, mut expected) = (
        pair.client.app().data.clone(),
        b"-ERR max number of clients reached\r\n".repeat(3),
    );
    // The segments of the three connections may alternate.
    received.sort_unstable();
    expected.sort_unstable();
    assert_eq!(received, expected);
    assert_eq!(pair.server.app().conns.len(), 2);
    assert_eq!(pair.server.with(|cx| cx.net.stats().refused), 3);
    pair.close_clients();
    pair.run_until_empty();
    pair.connect(addr, Acts::default().made(|cx| cx.net.write(b"room")));
    pair.run_until("a new connection is accepted", |pair| {
        pair.client.app().data.ends_with(b"room")
    });
    pair.close_clients();
    pair.run_until_empty();
}
