//! Closing connections.

use std::time::Duration;

use marline_net::reactor::limits::Limits;
use marline_net::reactor::protocol::Reason;

use super::harness::{Acts, Env, Pair, amount, echo, pattern};

pub fn lose_connection_flushes_all_output<E: Env>() {
    let mut pair = Pair::<E>::new();
    let sent = pattern(amount::<E>(3_000_000));
    let all = sent.clone();
    let addr = pair.listen(Acts::default().made(move |cx| {
        cx.net.write(&all);
        cx.net.lose_connection();
    }));
    pair.connect(addr, Acts::default());
    pair.run_until_closed();
    assert!(
        pair.client.app().data == sent,
        "{} of {} bytes",
        pair.client.app().data.len(),
        sent.len()
    );
    assert_eq!(
        (pair.server_reason(), pair.client_reason()),
        (Some(Reason::Done), Some(Reason::Done))
    );
}

pub fn replies_are_flushed_after_the_peers_end_of_stream<E: Env>() {
    let mut pair = Pair::<E>::new();
    let reply = pattern(amount::<E>(1_000_000));
    let all = reply.clone();
    let addr = pair.listen(Acts::default().data(move |cx, data| {
        for _ in data {
            cx.net.write(&all);
        }
    }));
    pair.connect(
        addr,
        Acts::default().made(|cx| {
            cx.net.write(b"xyz");
            cx.net.lose_write_connection();
        }),
    );
    pair.run_until_closed();
    assert!(pair.client.app().data == [reply.clone(), reply.clone(), reply].concat());
    assert_eq!(
        (pair.server_reason(), pair.client_reason()),
        (Some(Reason::Done), Some(Reason::Done))
    );
    let lines: Vec<&str> = pair
        .server
        .app()
        .lines
        .iter()
        .map(String::as_str)
        .filter(|line| *line != "pause")
        .collect();
    assert_eq!(lines, ["start", "made", "eof", "lost"]);
}

pub fn a_half_closed_connection_still_sends<E: Env>() {
    let mut pair = Pair::<E>::new();
    let addr = pair.listen(Acts::default().eof(|cx| {
        // Replies after the end of the stream, at once and after a delay.
        cx.net.write(b"after ");
        let id = cx.net.id();
        cx.net.call_later(Duration::from_millis(20), move |cx| {
            cx.net.write_to(id, b"all");
            cx.net.lose(id);
        });
    }));
    pair.connect(
        addr,
        Acts::default().made(|cx| {
            cx.net.write(b"request");
            cx.net.lose_write_connection();
            cx.net.write(b"dropped");
        }),
    );
    pair.run_until_closed();
    assert_eq!(pair.server.app().data, b"request");
    assert_eq!(pair.client.app().data, b"after all");
    assert_eq!(
        (pair.server_reason(), pair.client_reason()),
        (Some(Reason::Done), Some(Reason::Done))
    );
}

pub fn connection_lost_is_called_once_after_repeated_closes<E: Env>() {
    let mut pair = Pair::<E>::new();
    let addr = pair.listen(
        Acts::default()
            .data(|cx, data| match data[0] {
                b'a' => cx.net.abort_connection(),
                b'b' => {
                    cx.net.lose_connection();
                    cx.net.abort_connection();
                    cx.net.abort_connection();
                }
                b'c' => {
                    let id = cx.net.id();
                    cx.net.abort(id);
                    cx.net.lose_connection();
                    cx.net.post(id, "never".into());
                }
                _ => {
                    cx.net.lose_connection();
                    cx.net.lose_connection();
                }
            })
            .lost(|cx| {
                cx.net.write(b"dropped");
                cx.net.lose_connection();
                cx.net.abort_connection();
            }),
    );
    for word in [b"a", b"b", b"c", b"d"] {
        pair.connect(addr, Acts::default().made(move |cx| cx.net.write(word)));
    }
    pair.run_until("the server closed all four connections", |pair| {
        pair.server.app().lost.len() == 4
    });
    pair.run_until_empty();
    let mut reasons: Vec<String> = pair
        .server
        .app()
        .lost
        .iter()
        .map(|lost| format!("{:?}", lost.1))
        .collect();
    reasons.sort();
    assert_eq!(reasons, ["Aborted", "Aborted", "Aborted", "Done"]);
    assert!(pair.server.app().count("never") == 0);
}

pub fn a_reset_is_reported_as_a_lost_connection<E: Env>() {
    let mut pair = Pair::<E>::new();
    let addr = pair.listen(echo());
    pair.connect(
        addr,
        Acts::default()
            .made(|cx| cx.net.write(b"x"))
            .data(|cx, _| cx.net.abort_connection()),
    );
    pair.run_until("the server lost the connection", |pair| {
        pair.server.app().lost.len() == 1
    });
    pair.run_until_empty();
    assert!(
        matches!(pair.server_reason(), Some(Reason::Lost(_))),
        "{:?}",
        pair.server_reason()
    );
    assert_eq!(pair.client_reason(), Some(Reason::Aborted));
}

pub fn closing_times_out_if_the_peer_does_not_read<E: Env>() {
    let mut pair = Pair::<E>::with_limits(Limits {
        flush_ms: 150,
        ..Limits::default()
    });
    let addr = pair.listen(Acts::default().made(|cx| {
        cx.net.write(&pattern(20_000_000));
        cx.net.lose_connection();
    }));
    pair.connect(addr, Acts::default().made(|cx| cx.net.pause_reading()));
    pair.run_until("the server timed out", |pair| {
        pair.server.app().lost.len() == 1
    });
    assert_eq!(pair.server_reason(), Some(Reason::TimedOut));
    assert_eq!(pair.server.with(|cx| cx.net.stats().timed_out), 1);
    pair.abort_clients();
    pair.run_until_empty();
}

pub fn a_final_reply_is_delivered_despite_unread_input<E: Env>() {
    let mut pair = Pair::<E>::new();
    let addr = pair.listen(Acts::default().data(|cx, _| {
        cx.net.write(b"-ERR too long\r\n");
        cx.net.lose_connection();
    }));
    let flood = pattern(amount::<E>(200_000));
    pair.connect(addr, Acts::default().made(move |cx| cx.net.write(&flood)));
    pair.run_until_closed();
    assert_eq!(pair.client.app().data, b"-ERR too long\r\n");
    assert_eq!(pair.client_reason(), Some(Reason::Done));
}

pub fn the_end_of_stream_is_read_after_a_short_read<E: Env>() {
    let mut pair = Pair::<E>::new();
    let addr = pair.listen(Acts::default());
    // The data and the end of stream arrive between two turns of the server, as one event.
    pair.connect(
        addr,
        Acts::default().made(|cx| {
            cx.net.write(b"short");
            cx.net.lose_connection();
        }),
    );
    pair.run_client_only();
    pair.run_until("the server closed the connection", |pair| {
        pair.server.app().lost.len() == 1
    });
    assert_eq!(pair.server.app().data, b"short");
    assert_eq!(pair.server_reason(), Some(Reason::Done));
    pair.run_until_empty();
}

pub fn stop_flushes_and_closes_all_connections<E: Env>() {
    let mut pair = Pair::<E>::new();
    let all = pattern(amount::<E>(2_000_000));
    let sent = all.clone();
    let addr = pair.listen(Acts::default().data(move |cx, _| {
        cx.net.write(&sent);
        cx.net.stop();
    }));
    for _ in 0..3 {
        pair.connect(addr, Acts::default());
    }
    pair.run_until("three are connected", |pair| {
        pair.server.app().conns.len() == 3 && pair.client.app().conns.len() == 3
    });
    pair.client
        .with(|cx| cx.net.write_to(cx.app.conns[0], b"go"));
    pair.run_until("the server stopped", |pair| pair.stopped);
    assert_eq!(
        pair.server
            .app()
            .lost
            .iter()
            .filter(|lost| lost.1 == Reason::Stopped)
            .count(),
        3
    );
    assert_eq!(pair.server.with(|cx| cx.net.connections()), 0);
    assert_eq!(pair.server.app().count("stop"), 1);
    pair.run_until_empty();
    assert!(pair.client.app().data == all);
    // The port is closed, and the reactor may run again.
    pair.connect(addr, Acts::default());
    pair.run_until("an attempt failed", |pair| {
        !pair.client.app().failed.is_empty()
    });
    let addr = pair.listen(echo());
    pair.connect(addr, Acts::default().made(|cx| cx.net.write(b"again")));
    pair.run_until("the restarted server replies", |pair| {
        pair.client.app().data.ends_with(b"again")
    });
    pair.close_clients();
    pair.run_until_empty();
}

pub fn stop_times_out_if_a_peer_does_not_read<E: Env>() {
    let mut pair = Pair::<E>::with_limits(Limits {
        drain_ms: 200,
        ..Limits::default()
    });
    let addr = pair.listen(Acts::default().made(|cx| cx.net.write(&pattern(20_000_000))));
    pair.connect(addr, Acts::default().made(|cx| cx.net.pause_reading()));
    pair.run_until("both ends are connected", |pair| {
        pair.server.app().conns.len() == 1 && pair.client.app().conns.len() == 1
    });
    let begun = pair.now();
    pair.server.with(|cx| cx.net.stop());
    pair.run_until("the server stopped", |pair| pair.stopped);
    let took = Duration::from_nanos(pair.now() - begun);
    assert!(
        took >= Duration::from_millis(190) && took < Duration::from_millis(1500),
        "{took:?}"
    );
    assert_eq!(pair.server_reason(), Some(Reason::Stopped));
    pair.abort_clients();
    pair.run_until_empty();
}

pub fn writes_after_lose_connection_are_dropped<E: Env>() {
    let mut pair = Pair::<E>::new();
    let addr = pair.listen(Acts::default().made(|cx| {
        cx.net.write(b"kept");
        cx.net.lose_connection();
        assert!(cx.net.is_disconnecting());
        let id = cx.net.id();
        cx.net.write(b"dropped");
        assert!(!cx.net.write_to(id, b"dropped"));
    }));
    pair.connect(addr, Acts::default());
    pair.run_until_closed();
    assert_eq!(pair.client.app().data, b"kept");
    assert_eq!(pair.server.with(|cx| cx.net.stats().writes_dropped), 2);
}
