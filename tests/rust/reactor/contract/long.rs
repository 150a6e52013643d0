//! Callbacks that take long.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use marline_base::pulse;
use marline_net::reactor::Reactor;
use marline_net::reactor::app::Cx;
use marline_net::reactor::limits::Limits;

use super::harness::{Acts, Calm, Env, Log, Pair, Probes, echo, run_nested_turn};

/// The client of a pair and its environment, for use within a callback of the server.
struct Outside<E: Env> {
    env: E,
    client: Reactor<E::B, Log>,
}

impl<E: Env> Outside<E> {
    /// Runs the client for about `ms` milliseconds, and `between` after each of its turns.
    fn run(&mut self, ms: u32, mut between: impl FnMut()) {
        for _ in 0..ms {
            self.client.turn(Some(Duration::ZERO)).expect("a turn");
            self.env.sleep(Duration::from_millis(1));
            between();
        }
    }

    /// Runs the client, and `between` after each of its turns, until the client has received `data`.
    fn run_until_received(&mut self, data: &[u8], mut between: impl FnMut()) {
        for _ in 0..20_000 {
            if self.client.app().data.starts_with(data) {
                return;
            }
            self.run(1, &mut between);
        }
        panic!("the client has received {:?}", self.client.app().data);
    }

    fn send(&mut self, nth: usize, data: &[u8]) {
        let conn = self.client.app().conns[nth];
        self.client.with(|cx| cx.net.write_to(conn, data));
    }
}

/// Connects `count` clients to an echo server. The first one sends `!`, whose callback is `long`. Returns the pair
/// after that turn.
fn with_long_callback<E: Env + 'static>(
    count: usize,
    long: impl Fn(&mut Cx<'_, Log>, &mut Outside<E>, SocketAddr) + 'static,
) -> Pair<E> {
    let mut pair = Pair::<E>::new();
    let shared = Rc::new(RefCell::new(None::<(Outside<E>, SocketAddr)>));
    let lent = Rc::clone(&shared);
    let addr = pair.listen(Acts::default().data(move |cx, data| {
        if data != b"!" {
            return cx.net.write(data);
        }
        let mut lent = lent.borrow_mut();
        let (outside, addr) = lent.as_mut().unwrap();
        long(cx, outside, *addr);
        cx.app.lines.push("returned".into());
    }));
    for nth in 1..=count {
        pair.connect(addr, Acts::default());
        pair.run_until("both ends are connected", |pair| {
            pair.server.app().conns.len() == nth && pair.client.app().conns.len() == nth
        });
    }
    let Pair {
        env,
        mut server,
        client,
        stopped,
    } = pair;
    let mut outside = Outside { env, client };
    outside.send(0, b"!");
    shared.replace(Some((outside, addr)));
    while server.app().count("returned") == 0 {
        shared.borrow_mut().as_mut().unwrap().0.run(1, || ());
        server.turn(Some(Duration::ZERO)).expect("a turn");
    }
    let (Outside { env, client }, _) = shared.take().unwrap();
    Pair {
        env,
        server,
        client,
        stopped,
    }
}

pub fn a_nested_turn_accepts_and_serves_other_connections<E: Env + 'static>() {
    let mut pair = with_long_callback::<E>(2, |cx, outside, addr| {
        let (me, commits) = (cx.net.id(), cx.app.commits);
        outside.send(1, b"old");
        outside.run_until_received(b"old", || run_nested_turn(cx, |_, _| true));
        let greeting = Probes::boxed(Acts::default().made(|cx| cx.net.write(b"new")));
        outside.client.with(|cx| cx.net.connect(addr, greeting));
        outside.run_until_received(b"oldnew", || run_nested_turn(cx, |_, _| true));
        assert_eq!((cx.net.id(), cx.app.commits), (me, commits));
    });
    pair.close_clients();
    pair.run_until_empty();
}

pub fn a_nested_turn_leaves_other_input_and_events_to_later_turns<E: Env + 'static>() {
    let mut pair = with_long_callback::<E>(4, |cx, outside, _| {
        let (excluded, served, aborted) = (cx.app.conns[1], cx.app.conns[2], cx.app.conns[3]);
        let lines = cx.app.lines.clone();
        cx.net
            .call_later(Duration::ZERO, |cx| cx.app.lines.push("timer".into()));
        cx.net
            .defer_to_thread(|| (), |cx, ()| cx.app.lines.push("job".into()));
        cx.net.post(served, "posted".into());
        cx.net.write_to(excluded, b"x");
        cx.net.abort(aborted);
        outside.send(0, b"a");
        outside.send(1, b"b");
        outside.run(50, || run_nested_turn(cx, |_, id| id != excluded));
        outside.send(2, b"c");
        outside.run_until_received(b"c", || run_nested_turn(cx, |_, id| id != excluded));
        assert_eq!((&cx.app.data[..], &cx.app.lines), (&b"!c"[..], &lines));
    });
    pair.run_until("the rest was processed", |pair| {
        let counts = ["timer", "job", "posted", "lost"].map(|line| pair.server.app().count(line));
        counts == [1; 4] && pair.client.app().data.len() == 4
    });
    pair.client.app_mut().data.sort_unstable();
    assert_eq!(pair.client.app().data, b"abcx");
    pair.close_clients();
    pair.run_until_empty();
}

pub fn keepalives_are_sent_during_a_long_turn_until_their_limit<E: Env + 'static>() {
    let mut pair = with_long_callback::<E>(2, |cx, outside, _| {
        let (peer, other) = (cx.app.conns[1], cx.app.conns[0]);
        cx.net.set_keepalive(peer, b".");
        cx.net.write_to(peer, b"earlier");
        cx.net.write_to(other, b"later");
        assert!(!cx.net.keep_alive(), "the turn has just begun");
        outside.run_until_received(b"earlier..", || {
            cx.net.keep_alive_during(|| pulse::tick(pulse::INTERVAL));
        });
        cx.net.set_keepalive_limit(Duration::from_millis(150));
        outside.run(150, || assert!(!cx.net.keep_alive()));
        assert!(!outside.client.app().data.ends_with(b"later"));
    });
    pair.run_until("the turn has ended", |pair| {
        pair.client.app().data.len() >= b"earlier..later".len()
    });
    pair.close_clients();
    pair.run_until_empty();
}

#[test]
fn unread_input_prevents_an_idle_timeout() {
    let mut pair = Pair::<Calm>::with_limits(Limits {
        read_bytes_per_turn: 1,
        ..Limits::default()
    });
    let timeout = Some(Duration::from_millis(50));
    let addr = pair.listen(echo().data(move |cx, _| cx.net.set_timeout(timeout)));
    for _ in 0..3 {
        pair.connect(addr, Acts::default());
    }
    pair.run_until("all are connected", |pair| {
        pair.server.app().conns.len() == 3 && pair.client.app().conns.len() == 3
    });
    pair.client.with(|cx| {
        for id in cx.app.conns.clone() {
            cx.net.write_to(id, &[0; 200]);
        }
    });
    pair.run_client_only();
    pair.run_until("each has sent something", |pair| {
        pair.server.app().data.len() >= 3
    });
    // Each of these turns is late and reads one connection.
    for _ in 0..3 {
        pair.run_client_only();
        pair.server.turn(Some(Duration::ZERO)).expect("a turn");
    }
    assert_eq!(pair.server.app().count("timed_out"), 0);
    pair.abort_clients();
    pair.run_until_empty();
}
