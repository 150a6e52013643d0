//! Data flow: order, backpressure and fairness.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use marline_net::reactor::limits::{Limits, OutputLimits};
use marline_net::reactor::protocol::Reason;

use super::harness::{Acts, Env, Pair, amount, echo, pattern};

pub fn a_stream_keeps_its_order_in_both_directions<E: Env>() {
    let mut pair = Pair::<E>::new();
    let addr = pair.listen(echo());
    let all = pattern(amount::<E>(2_000_000));
    let sent = all.clone();
    pair.connect(
        addr,
        Acts::default().made(move |cx| {
            for piece in sent.chunks(12_345) {
                cx.net.write(piece);
            }
        }),
    );
    pair.run_until("all data was echoed", |pair| {
        pair.client.app().data.len() == all.len()
    });
    assert!(pair.client.app().data == all);
    pair.close_clients();
    pair.run_until_empty();
}

pub fn producers_are_paused_and_resumed<E: Env>() {
    let mut pair = Pair::<E>::new();
    let marks = OutputLimits {
        high_bytes: 50_000,
        low_bytes: 10_000,
        hard_bytes: 1 << 30,
    };
    let piece = pattern(30_000_000);
    let addr = pair.listen(
        Acts::default()
            .made(move |cx| {
                cx.net.set_output_limits(marks);
                cx.net.write(&piece);
                assert!(cx.net.is_congested());
            })
            .pause(move |cx| assert!(cx.net.out_len() > marks.high_bytes))
            .resume(move |cx| {
                assert!(cx.net.out_len() <= marks.low_bytes);
                cx.net.write(b"!");
            }),
    );
    pair.connect(addr, Acts::default().made(|cx| cx.net.pause_reading()));
    pair.run_until("the producer was paused", |pair| {
        pair.server.app().count("pause") > 0
    });
    pair.run_for(Duration::from_millis(30));
    assert!(
        pair.server.app().count("resume") == 0,
        "resumed although the client reads nothing"
    );
    if E::ROUGH {
        // With a small window, 30 MB would take minutes.
        pair.abort_clients();
        return pair.run_until_empty();
    }
    unpause(&mut pair);
    pair.run_until("the producer was resumed", |pair| {
        pair.client.app().data.len() == 30_000_001
    });
    assert_eq!(
        pair.server.app().lines,
        ["start", "made", "pause", "resume"]
    );
    pair.close_clients();
    pair.run_until_empty();
}

/// Resumes reading on the client's only connection.
fn unpause<E: Env>(pair: &mut Pair<E>) {
    pair.client.with(|cx| {
        let id = cx.app.conns[0];
        cx.net.resume_reading_of(id);
    });
}

pub fn output_above_the_hard_limit_aborts_the_connection<E: Env>() {
    let limits = Limits {
        output: OutputLimits {
            hard_bytes: 100_000,
            ..OutputLimits::default()
        },
        ..Limits::default()
    };
    let mut pair = Pair::<E>::with_limits(limits);
    let addr = pair.listen(Acts::default().made(|cx| {
        cx.net.write(&pattern(100_000));
        assert!(!cx.net.is_disconnecting());
        cx.net.write(b"one too many");
        assert!(cx.net.is_disconnecting());
        assert_eq!(cx.net.out_len(), 0);
    }));
    pair.connect(addr, Acts::default());
    pair.run_until("the connection was aborted", |pair| {
        pair.client.app().lost.len() + pair.client.app().failed.len() == 1
    });
    pair.run_until_empty();
    assert_eq!(pair.server_reason(), Some(Reason::Overflow));
    assert_eq!(pair.server.with(|cx| cx.net.stats().overflowed), 1);
}

pub fn no_input_is_lost_while_reading_is_paused<E: Env>() {
    let mut pair = Pair::<E>::new();
    let addr = pair.listen(Acts::default().data(|cx, _| {
        let id = cx.net.id();
        cx.net.pause_reading();
        cx.net.call_later(Duration::from_millis(15), move |cx| {
            cx.net.resume_reading_of(id);
        });
    }));
    pair.connect(
        addr,
        Acts::default().made(|cx| {
            cx.net.write(&pattern(300));
            let id = cx.net.id();
            cx.net.call_later(Duration::from_millis(5), move |cx| {
                cx.net.write_to(id, &pattern(200));
                cx.net.lose(id);
            });
        }),
    );
    pair.run_until("the server read everything and closed", |pair| {
        pair.server.app().lost.len() == 1
    });
    assert_eq!(
        pair.server.app().data,
        [pattern(300), pattern(200)].concat()
    );
    assert_eq!(pair.server_reason(), Some(Reason::Done));
    pair.run_until_empty();
}

pub fn a_busy_connection_does_not_delay_the_others<E: Env>() {
    let limits = Limits {
        read_bytes_per_connection: 1_000,
        read_bytes_per_turn: 2_500,
        ..Limits::default()
    };
    let mut pair = Pair::<E>::with_limits(limits);
    let addr = pair.listen(Acts::default().data(|cx, data| {
        assert!(data.len() <= 1_000);
        if data == b"?" {
            cx.net.write(b"yes");
        }
    }));
    let quiet = Acts::default().made(|cx| cx.net.write(b"."));
    for _ in 0..4 {
        pair.connect(addr, quiet.clone());
    }
    pair.run_until("all are connected", |pair| {
        pair.server.app().data.len() == 4
    });
    let conns = pair.client.app().conns.clone();
    let flood = pattern(amount::<E>(400_000))
        .into_iter()
        .map(|byte| byte.max(64))
        .collect::<Vec<u8>>();
    pair.client.with(|cx| {
        conns[..3]
            .iter()
            .for_each(|id| assert!(cx.net.write_to(*id, &flood)));
    });
    pair.run_until("the server is reading the flood", |pair| {
        pair.server.app().data.len() > 1_000
    });
    let before = pair.server.with(|cx| cx.net.stats().bytes_read);
    pair.client.with(|cx| cx.net.write_to(conns[3], b"?"));
    pair.run_until("the query was answered", |pair| {
        pair.client.app().data == b"yes"
    });
    let read = pair.server.with(|cx| cx.net.stats().bytes_read) - before;
    assert!(
        read < 2 * flood.len() as u64,
        "{read} bytes were read before one query"
    );
    pair.client
        .with(|cx| conns.iter().for_each(|id| cx.net.lose(*id)));
    pair.run_until_empty();
    assert_eq!(
        pair.server.app().data.len(),
        3 * flood.len() + 5,
        "bytes of the flood were lost"
    );
    let most = pair.server.app().turn_bytes_max;
    assert!(most <= 2_500, "{most} bytes in one turn");
}

pub fn busy_connections_are_read_round_robin<E: Env>() {
    let limits = Limits {
        read_bytes_per_connection: 50,
        read_bytes_per_turn: 100,
        ..Limits::default()
    };
    let mut pair = Pair::<E>::with_limits(limits);
    let order = Rc::new(RefCell::new(Vec::new()));
    let seen = Rc::clone(&order);
    let addr = pair.listen(Acts::default().data(move |cx, _| seen.borrow_mut().push(cx.net.id())));
    for _ in 0..3 {
        pair.connect(addr, Acts::default());
    }
    pair.run_until("three are connected", |pair| {
        pair.server.app().conns.len() == 3 && pair.client.app().conns.len() == 3
    });
    pair.client.with(|cx| {
        for id in cx.app.conns.clone() {
            cx.net.write_to(id, &pattern(250));
        }
    });
    // All data is waiting before the server runs a turn.
    pair.run_client_only();
    pair.run_until("all was read", |pair| pair.server.app().data.len() == 750);
    let order = order.borrow();
    assert_eq!(order.len(), 15);
    for round in order.chunks(3) {
        assert!(
            round[0] != round[1] && round[1] != round[2] && round[0] != round[2],
            "{order:?}"
        );
    }
    pair.client.with(|cx| cx.net.stop_now());
    pair.run_until_empty();
}

pub fn output_is_sent_with_one_write_after_the_commit<E: Env>() {
    let mut pair = Pair::<E>::new();
    let addr = pair.listen(Acts::default().data(|cx, _| {
        for _ in 0..100 {
            cx.net.write(b"0123456789");
        }
        let id = cx.net.id();
        cx.app.at_commit = Some(Rc::new(move |cx| {
            assert_eq!(
                cx.net.out_len_of(id),
                1000,
                "output was sent before the commit"
            );
            cx.net.write_to(id, b"!");
        }));
        assert_eq!(cx.net.out_len(), 1000);
    }));
    pair.connect(addr, Acts::default().made(|cx| cx.net.write(b"x")));
    pair.run_until("the reply arrived", |pair| {
        pair.client.app().data.len() == 1001
    });
    let stats = pair.server.with(|cx| *cx.net.stats());
    if !E::ROUGH {
        assert_eq!(
            (stats.reads, stats.writes),
            (1, 1),
            "more than one read or write"
        );
    }
    pair.close_clients();
    pair.run_until_empty();
}

pub fn a_large_buffer_is_not_copied<E: Env>() {
    let mut pair = Pair::<E>::new();
    let len = 200_000;
    let addr = pair.listen(Acts::default().made(move |cx| {
        let mut large = pattern(len);
        let at = large.as_ptr();
        cx.net.write_buf(&mut large);
        assert!(
            large.is_empty() && large.as_ptr() != at,
            "the large buffer was copied"
        );
        let mut small = b"tail".to_vec();
        let at = small.as_ptr();
        cx.net.write_buf(&mut small);
        assert!(
            small.is_empty() && small.as_ptr() == at,
            "the small buffer was swapped"
        );
        cx.net.lose_connection();
    }));
    pair.connect(addr, Acts::default());
    pair.run_until_closed();
    assert!(pair.client.app().data == [pattern(len), b"tail".to_vec()].concat());
}
