//! Timers, deadlines and threads.

use std::time::Duration;

use marline_net::reactor::app::Cx;
use marline_net::reactor::protocol::Reason;

use super::harness::{Acts, Env, Log, Pair};

const MS: Duration = Duration::from_millis(1);

fn log(word: &'static str) -> impl FnOnce(&mut Cx<'_, Log>) + 'static {
    move |cx| cx.app.lines.push(word.into())
}

pub fn timers_fire_in_order_and_new_ones_in_the_next_turn<E: Env>() {
    let mut pair = Pair::<E>::new();
    pair.server.with(|cx| {
        cx.net.call_later(20 * MS, log("c"));
        cx.net.call_later(5 * MS, log("a"));
        cx.net.call_later(5 * MS, |cx| {
            cx.app.lines.push("b".into());
            let commits = cx.app.commits;
            cx.net.call_later(Duration::ZERO, move |cx| {
                assert_eq!(cx.app.commits, commits + 1, "not in the next turn");
                cx.app.lines.push("b, again".into());
            });
        });
        cx.net.call_later(5 * MS, log("b, after"));
    });
    pair.run_until("all fired", |pair| pair.server.app().lines.len() == 5);
    assert_eq!(
        pair.server.app().lines,
        ["a", "b", "b, after", "b, again", "c"]
    );
}

pub fn cancelled_timers_do_not_fire<E: Env>() {
    let mut pair = Pair::<E>::new();
    pair.server.with(|cx| {
        let first = cx.net.call_later(5 * MS, log("no"));
        let second = cx.net.call_later(5 * MS, log("no"));
        cx.net.call_later(MS, move |cx| {
            assert!(cx.net.cancel(second));
            assert!(!cx.net.cancel(second));
        });
        assert!(cx.net.cancel(first));
        // The new timer may reuse the slot of the cancelled one.
        cx.net.call_later(5 * MS, log("yes"));
        assert!(!cx.net.cancel(first));
    });
    pair.run_for(20 * MS);
    assert_eq!(pair.server.app().lines, ["yes"]);
}

pub fn only_input_restarts_the_idle_timeout<E: Env>() {
    let mut pair = Pair::<E>::new();
    let addr = pair.listen(Acts::default().made(|cx| cx.net.set_timeout(Some(100 * MS))));
    pair.connect(addr, Acts::default());
    pair.run_until("both ends are connected", |pair| {
        pair.server.app().conns.len() == 1 && pair.client.app().conns.len() == 1
    });
    for _ in 0..4 {
        pair.run_for(60 * MS);
        pair.client
            .with(|cx| cx.net.write_to(cx.app.conns[0], b"x"));
        pair.server
            .with(|cx| cx.net.write_to(cx.app.conns[0], b"y"));
    }
    assert!(
        pair.server.app().lost.is_empty(),
        "input did not restart the timeout"
    );
    let begun = pair.now();
    while pair.server.app().lost.is_empty() {
        pair.server
            .with(|cx| cx.net.write_to(cx.app.conns[0], b"z"));
        pair.run_for(10 * MS);
    }
    let took = Duration::from_nanos(pair.now() - begun);
    assert!(took >= 70 * MS && took < 500 * MS, "{took:?}");
    assert_eq!(pair.server_reason(), Some(Reason::TimedOut));
    pair.run_until_empty();
}

pub fn a_connection_may_stay_open_after_a_timeout<E: Env>() {
    let mut pair = Pair::<E>::new();
    let addr = pair.listen(
        Acts::default()
            .made(|cx| cx.net.set_timeout(Some(20 * MS)))
            .timed_out(|cx| {
                cx.net.write(b"?");
                if cx.app.count("timed_out") == 3 {
                    cx.net.lose_connection();
                }
            }),
    );
    pair.connect(addr, Acts::default());
    pair.run_until("both ends are connected", |pair| {
        pair.client.app().conns.len() == 1
    });
    pair.run_until_empty();
    assert_eq!(pair.client.app().data, b"???");
    assert_eq!(pair.server_reason(), Some(Reason::Done));
}

pub fn job_results_and_remote_calls_are_delivered<E: Env>() {
    let mut pair = Pair::<E>::new();
    pair.server.with(|cx| {
        for number in 0..10_u64 {
            cx.net.defer_to_thread(
                move || number * number,
                |cx, square| cx.app.lines.push(square.to_string()),
            );
        }
        let remote = cx.net.remote();
        cx.net.defer_to_thread(
            move || {
                for word in ["first", "second"] {
                    remote.call(move |cx| cx.app.lines.push(word.into()));
                }
            },
            |cx, ()| cx.app.lines.push("done".into()),
        );
        assert_eq!(cx.net.stats().jobs_pending, 11);
    });
    pair.run_until("all results arrived", |pair| {
        pair.server.app().lines.len() == 13
    });
    let mut squares: Vec<u64> = pair
        .server
        .app()
        .lines
        .iter()
        .filter_map(|line| line.parse().ok())
        .collect();
    squares.sort_unstable();
    assert_eq!(squares, [0, 1, 4, 9, 16, 25, 36, 49, 64, 81]);
    let other_lines: Vec<&String> = pair
        .server
        .app()
        .lines
        .iter()
        .filter(|line| line.parse::<u64>().is_err())
        .collect();
    assert_eq!(other_lines, ["first", "second", "done"]);
    assert_eq!(pair.server.with(|cx| cx.net.stats().jobs_pending), 0);
    let remote = pair.server.remote();
    remote.call(|cx| cx.app.lines.push("remote".into()));
    pair.run_until("the remote call ran", |pair| {
        pair.server.app().lines.ends_with(&["remote".into()])
    });
}
