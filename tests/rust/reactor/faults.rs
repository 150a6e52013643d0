//! Injected faults of the simulated network: resets, vanished machines, clogged links, stalled threads, clock drift.
//! The tests call the backends directly, without a reactor, except for timers.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::cell::RefCell;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use marline_net::reactor::Reactor;
use marline_net::reactor::app::App;
use marline_net::reactor::backend::{Backend, Lane, Raw};
use marline_net::reactor::limits::{Limits, ListenOptions};
use simulation::net::{DRIFT_MAX_PPM, Faults, SimBackend, SimNet};

const SECOND: u64 = 1_000_000_000;

fn address(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// Two nodes, with connections from node 1 to node 0.
struct Two {
    net: SimNet,
    server: SimBackend,
    client: SimBackend,
    listener: Raw,
}

impl Two {
    fn new(seed: u64, faults: Faults) -> Two {
        let net = SimNet::new(seed, faults);
        let (mut server, client) = (net.node(), net.node());
        let options = ListenOptions::new(address(8001));
        let (listener, _) = server.listen(&options, 1).unwrap();
        Two {
            net,
            server,
            client,
            listener,
        }
    }

    /// Opens a connection. Returns the client's end and the server's.
    fn connect(&mut self) -> (Raw, Raw) {
        let near = self.client.connect(address(8001), 2).unwrap();
        self.net.run_for(ms(50));
        let (far, _) = self.server.accept(self.listener).unwrap();
        self.server.register(far, 3).unwrap();
        self.client.connect_result(near).unwrap();
        self.poll();
        (near, far)
    }

    fn poll(&mut self) {
        self.server.poll(None, &mut Vec::new()).unwrap();
        self.client.poll(None, &mut Vec::new()).unwrap();
    }

    fn fired(&self, kind: &str) -> u64 {
        self.net.fired().get(kind).copied().unwrap_or(0)
    }
}

/// Reads the available bytes.
fn read(backend: &mut SimBackend, end: Raw) -> Result<Vec<u8>, ErrorKind> {
    let mut bytes = [0; 1 << 16];
    let length = backend
        .read(end, &mut bytes)
        .map_err(|error| error.kind())?;
    Ok(bytes[..length].to_vec())
}

#[test]
fn a_reset_between_two_nodes_affects_all_their_connections_and_no_others() {
    let mut two = Two::new(1, Faults::calm());
    let mut third = two.net.node();
    let (first, second) = (two.connect(), two.connect());
    let other = third.connect(address(8001), 9).unwrap();
    two.net.run_for(ms(50));
    two.server.accept(two.listener).unwrap();
    two.net.reset(0, 1);
    two.net.run_for(ms(50));
    for (near, far) in [first, second] {
        let ends = [
            read(&mut two.client, near),
            read(&mut two.server, far),
            read(&mut two.client, near),
        ];
        assert_eq!(ends, [const { Err(ErrorKind::ConnectionReset) }; 3]);
        let error = two.client.write(near, b"x").unwrap_err();
        assert_eq!(error.kind(), ErrorKind::ConnectionReset);
    }
    assert_eq!(read(&mut third, other), Err(ErrorKind::WouldBlock));
    assert_eq!(two.fired("reset"), 4);
    let mut edges = Vec::new();
    two.client.poll(None, &mut edges).unwrap();
    assert_eq!(edges.len(), 2, "{edges:?}");
    assert!(edges.iter().all(|edge| edge.closed && edge.writable));
    // Later connections are not affected.
    let (near, far) = two.connect();
    two.client.write(near, b"again").unwrap();
    two.net.run_for(ms(50));
    assert_eq!(read(&mut two.server, far).unwrap(), b"again");
}

#[test]
fn a_reset_drops_data_in_flight_and_may_truncate_a_frame() {
    let (mut whole, mut torn, mut nothing) = (0, 0, 0);
    for seed in 0..300 {
        let mut two = Two::new(seed, Faults::calm());
        let (near, far) = two.connect();
        two.client.write(near, &[7; 100]).unwrap();
        two.net.reset(1, 0);
        // Lost, even if the client has not noticed the reset yet.
        two.client.write(near, &[8; 100]).unwrap_or_default();
        let mut received = Vec::new();
        loop {
            match read(&mut two.server, far) {
                Ok(bytes) => received.extend(bytes),
                Err(ErrorKind::ConnectionReset) => break,
                Err(error) => assert_eq!(error, ErrorKind::WouldBlock, "seed {seed}"),
            }
            two.poll();
            assert!(
                two.net.advance(None),
                "seed {seed}: the reset was not reported"
            );
        }
        assert!(received.iter().all(|byte| *byte == 7), "seed {seed}");
        match received.len() {
            0 => nothing += 1,
            100 => whole += 1,
            length => {
                assert!(length < 100, "seed {seed}");
                torn += 1;
            }
        }
    }
    assert!(torn > 100, "{whole} whole, {torn} torn, {nothing} nothing");
}

#[test]
fn a_vanished_machine_is_noticed_by_senders_after_a_timeout() {
    let mut two = Two::new(1, Faults::calm());
    let (sender, receiver) = (two.connect().0, two.connect().0);
    two.net.vanish(0);
    assert_eq!(two.net.sockets(0), 0);
    two.net.run_for(ms(60_000));
    assert_eq!(read(&mut two.client, sender), Err(ErrorKind::WouldBlock));
    two.client.write(sender, b"hello").unwrap();
    two.net.run_for(ms(14_900));
    assert_eq!(read(&mut two.client, sender), Err(ErrorKind::WouldBlock));
    two.net.run_for(ms(200));
    assert_eq!(read(&mut two.client, sender), Err(ErrorKind::TimedOut));
    assert_eq!(read(&mut two.client, receiver), Err(ErrorKind::WouldBlock));
    assert_eq!((two.fired("vanish"), two.fired("timeout")), (1, 1));
}

#[test]
fn a_restarted_machine_resets_unknown_connections() {
    let mut two = Two::new(1, Faults::calm());
    let (sender, receiver) = (two.connect().0, two.connect().0);
    two.net.vanish(0);
    two.client.write(sender, b"hello").unwrap();
    two.net.run_for(ms(3_000));
    let dialed = two.client.connect(address(8001), 4).unwrap();
    let mut server = two.net.restart(0);
    two.net.run_for(ms(5_000));
    assert_eq!(
        read(&mut two.client, sender),
        Err(ErrorKind::ConnectionReset)
    );
    let refused = two.client.connect_result(dialed).unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
    assert_eq!(read(&mut two.client, receiver), Err(ErrorKind::WouldBlock));
    two.client.write(receiver, b"hello").unwrap();
    two.net.run_for(ms(10));
    assert_eq!(
        read(&mut two.client, receiver),
        Err(ErrorKind::ConnectionReset)
    );
    assert_eq!(two.fired("reset by the next process"), 1);
    let options = ListenOptions::new(address(8001));
    let (listener, _) = server.listen(&options, 1).unwrap();
    (two.server, two.listener) = (server, listener);
    two.connect();
}

#[test]
fn connecting_to_a_vanished_machine_times_out_unless_it_is_restarted() {
    let mut two = Two::new(1, Faults::calm());
    two.net.vanish(0);
    let given_up = two.client.connect(address(8001), 4).unwrap();
    two.net.run_for(ms(14_900));
    let waits = two.client.connect_result(given_up).unwrap_err();
    assert_eq!(waits.kind(), ErrorKind::WouldBlock);
    let answered = two.client.connect(address(8001), 5).unwrap();
    two.net.run_for(ms(500));
    let error = two.client.connect_result(given_up).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::TimedOut);
    let mut server = two.net.restart(0);
    server
        .listen(&ListenOptions::new(address(8001)), 1)
        .unwrap();
    two.net.run_for(ms(2_000));
    two.client.connect_result(answered).unwrap();
}

#[test]
fn a_writer_to_a_vanished_machine_fills_one_window() {
    let mut two = Two::new(1, Faults::calm());
    let (before, after) = (two.connect().0, two.connect().0);
    let fill = |client: &mut SimBackend, end: Raw| {
        let mut taken = 0;
        while let Ok(length) = client.write(end, &[1; 10_000]) {
            taken += length;
        }
        taken
    };
    assert_eq!(fill(&mut two.client, before), 64 << 10);
    two.net.vanish(0);
    assert_eq!(fill(&mut two.client, before), 0);
    assert_eq!(fill(&mut two.client, after), 64 << 10);
    two.poll();
    two.net.run_for(ms(15_500));
    let mut edges = Vec::new();
    two.client.poll(None, &mut edges).unwrap();
    assert!(edges.iter().filter(|edge| edge.writable).count() >= 2);
    for end in [before, after] {
        let error = two.client.write(end, b"x").unwrap_err();
        assert_eq!(error.kind(), ErrorKind::TimedOut);
    }
}

#[test]
fn data_sent_before_a_machine_vanished_arrives() {
    let mut two = Two::new(1, Faults::calm());
    let (near, far) = two.connect();
    two.server.write(far, b"last data").unwrap();
    two.net.vanish(0);
    two.net.run_for(ms(10));
    assert_eq!(read(&mut two.client, near).unwrap(), b"last data");
    assert_eq!(read(&mut two.client, near), Err(ErrorKind::WouldBlock));
    // Data held by a cut is lost with the machine.
    let (mut server, options) = (two.net.restart(0), ListenOptions::new(address(8001)));
    let (listener, _) = server.listen(&options, 1).unwrap();
    (two.server, two.listener) = (server, listener);
    let (near, far) = two.connect();
    two.net.cut(0, 1);
    two.server.write(far, b"last data").unwrap();
    two.net.run_for(ms(10));
    two.net.vanish(0);
    two.net.heal();
    two.net.run_for(ms(10));
    assert_eq!(read(&mut two.client, near), Err(ErrorKind::WouldBlock));
}

#[test]
fn a_clogged_link_delivers_everything_in_order_when_the_clog_ends() {
    for seed in 0..50 {
        let faults = Faults {
            segment_max_bytes: 3,
            ..Faults::calm()
        };
        let mut two = Two::new(seed, faults);
        let (near, far) = two.connect();
        let (begun, mut sent) = (two.net.now(), Vec::new());
        two.net.clog(1, 0, begun + SECOND / 2);
        two.net.clog(1, 0, begun + SECOND);
        two.net.clog(1, 0, begun + SECOND / 4);
        // Until the last moment, so that some deliveries are due exactly when the clog ends.
        while two.net.now() < begun + SECOND {
            let byte = [sent.len() as u8];
            sent.extend_from_slice(&byte[..two.client.write(near, &byte).unwrap_or(0)]);
            let left = begun + SECOND - two.net.now();
            two.net.run_for(Duration::from_nanos((left / 3).max(1)));
            if two.net.now() < begun + SECOND {
                let received = read(&mut two.server, far);
                assert_eq!(received, Err(ErrorKind::WouldBlock), "seed {seed}");
            }
        }
        let held = read(&mut two.server, far).unwrap();
        assert!(held.len() > 5 && sent.starts_with(&held), "seed {seed}");
        // The other direction was not affected.
        two.server.write(far, b"x").unwrap();
        two.net.run_for(ms(1));
        assert_eq!(read(&mut two.client, near).unwrap(), b"x");
        let rest = read(&mut two.server, far).unwrap_or_default();
        assert_eq!([held, rest].concat(), sent, "seed {seed}");
        assert!(two.fired("clog") > 5);
    }
}

#[test]
fn a_cut_stays_after_a_clog_ends_and_a_clog_stays_after_heal() {
    let mut two = Two::new(1, Faults::calm());
    let (near, far) = two.connect();
    let begun = two.net.now();
    two.net.clog(1, 0, begun + SECOND);
    two.net.cut(1, 0);
    two.client.write(near, b"a").unwrap();
    two.net.run_for(ms(2_000));
    assert_eq!(read(&mut two.server, far), Err(ErrorKind::WouldBlock));
    two.net.clog(1, 0, begun + 3 * SECOND);
    two.net.heal();
    two.client.write(near, b"b").unwrap();
    two.net.run_for(ms(900));
    assert_eq!(read(&mut two.server, far), Err(ErrorKind::WouldBlock));
    two.net.run_for(ms(200));
    assert_eq!(read(&mut two.server, far).unwrap(), b"ab");
}

#[test]
fn jobs_of_a_stalled_node_run_in_order_when_the_stall_ends() {
    for seed in 0..50 {
        let faults = Faults {
            job_delay_max_ns: 1,
            ..Faults::calm()
        };
        let mut two = Two::new(seed, faults);
        let done = Arc::new(Mutex::new(Vec::new()));
        let spawn = |node: &mut SimBackend, number: u32| {
            let done = Arc::clone(&done);
            let job = move || done.lock().unwrap().push(number);
            node.spawn(Lane::Disk, Box::new(job));
        };
        let end = two.net.now() + 30 * SECOND;
        spawn(&mut two.server, 0);
        two.net.stall(0, end - 1);
        spawn(&mut two.server, 1);
        two.net.stall(0, end);
        spawn(&mut two.client, 100);
        for number in 2..8 {
            spawn(&mut two.server, number);
            let left = end - two.net.now();
            two.net.run_for(Duration::from_nanos(if number < 7 {
                left / 2
            } else {
                left - 1
            }));
        }
        assert_eq!(*done.lock().unwrap(), [100], "seed {seed}");
        spawn(&mut two.server, 8);
        two.net.run_for(ms(1));
        let all: Vec<u32> = [100].into_iter().chain(0..=8).collect();
        assert_eq!(*done.lock().unwrap(), all, "seed {seed}");
        assert!(two.fired("stalled job") >= 8 && two.fired("stall") == 2);
        // A stall also applies to the next process. The jobs of the previous process are dropped.
        let end = two.net.now() + SECOND;
        two.net.stall(0, end);
        spawn(&mut two.server, 9);
        two.net.crash(0);
        let mut server = two.net.restart(0);
        spawn(&mut server, 10);
        two.net.run_for(ms(999));
        assert_eq!(done.lock().unwrap().last(), Some(&8), "seed {seed}");
        two.net.run_for(ms(2));
        assert_eq!(done.lock().unwrap().last(), Some(&10), "seed {seed}");
        assert_eq!(done.lock().unwrap().len(), 11, "seed {seed}");
    }
}

/// Records when timers fired, by the clock of their node.
#[derive(Default)]
struct Ticks(Rc<RefCell<Vec<u64>>>);

impl App for Ticks {
    type Message = ();
}

#[test]
fn timers_follow_a_drifting_clock_without_spinning() {
    for (drift, expected_ms) in [(0, 5_000), (200_000, 4_166), (-200_000, 6_250), (7, 4_999)] {
        let net = SimNet::new(1, Faults::calm());
        let mut backend = net.node();
        net.run_for(ms(1_234));
        net.set_drift(0, drift);
        assert_eq!(backend.now(), 1_234 * 1_000_000, "the clock stepped");
        let mut reactor = Reactor::new(backend, Ticks::default(), Limits::default());
        let begun = (net.now(), net.clock(0));
        for wait in 1..=500 {
            reactor.with(|cx| {
                cx.net.call_later(ms(wait * 10), move |cx| {
                    let now = cx.net.now();
                    cx.app.0.borrow_mut().push(now);
                });
            });
        }
        let (mut turns, ticks) = (0, Rc::clone(&reactor.app().0));
        while ticks.borrow().len() < 500 {
            turns += 1;
            reactor.turn(None).unwrap();
            let wake = reactor.next_wake().map(|at| net.network_time_of(0, at));
            assert!(wake.is_none_or(|wake| wake >= net.now()));
            net.advance(wake);
        }
        assert!(turns < 1_010, "{turns} turns");
        for (number, tick) in (1..).zip(ticks.borrow().iter()) {
            let late = tick - begun.1 - number * 10_000_000;
            assert!(late <= 1, "drift {drift}, tick {number}: {late} ns late");
        }
        let took = (net.now() - begun.0) / 1_000_000;
        assert_eq!(took, expected_ms, "drift {drift}");
    }
}

#[test]
fn a_solo_reactor_waits_by_its_own_clock() {
    let backend = SimNet::solo(1, Faults::calm());
    let net = backend.net();
    net.set_drift(backend.node(), -DRIFT_MAX_PPM);
    let mut reactor = Reactor::new(backend, Ticks::default(), Limits::default());
    reactor.with(|cx| {
        cx.net.call_later(ms(8_000), |cx| cx.net.stop());
    });
    reactor.run().unwrap();
    assert_eq!(net.now(), 10 * SECOND);
    assert!(reactor.with(|cx| cx.net.stats().turns) < 10);
}

#[test]
fn changing_the_drift_never_sets_a_clock_back_and_affects_one_node() {
    let net = SimNet::new(5, Faults::calm());
    let (mut one, mut other) = (net.node(), net.node());
    let mut reading = 0;
    for round in 0..2_000 {
        let choice = net.random();
        net.set_drift(0, (choice % 400_001) as i32 - DRIFT_MAX_PPM);
        assert!(one.now() >= reading, "round {round}");
        reading = one.now();
        net.run_for(Duration::from_nanos(choice >> 44));
        assert_eq!(other.now(), net.now());
    }
    assert_eq!(net.fired()["drift"], 2_000);
}

#[test]
#[should_panic(expected = "drift of 200001 ppm exceeds 200000")]
fn a_drift_above_the_maximum_panics() {
    let net = SimNet::new(1, Faults::calm());
    net.node();
    net.set_drift(0, DRIFT_MAX_PPM + 1);
}

#[test]
fn random_faults_are_counted() {
    let mut two = Two::new(
        1,
        Faults {
            refuse_percent: 50,
            ..Faults::rough()
        },
    );
    assert!(two.net.fired().is_empty());
    two.net.set_link(1, 0, 1_000..=2_000, 50);
    let ends: Vec<Raw> = (0..50)
        .map(|token| two.client.connect(address(8001), token).unwrap())
        .collect();
    two.net.run_for(ms(5_000));
    for end in ends {
        let _ = two.client.write(end, &[1; 100]);
    }
    two.net.run_for(ms(5_000));
    two.net.cut(1, 0);
    two.net.pause(0);
    two.net.crash(0);
    let fired = two.net.fired();
    let kinds = [
        "refusal",
        "short write",
        "blocked write",
        "loss",
        "slow link",
        "pause",
        "crash",
    ];
    for kind in kinds {
        assert!(fired.contains_key(kind), "{kind} is not in {fired:?}");
    }
    assert!(
        !fired.contains_key("cut"),
        "counted although nothing was in flight"
    );
}

/// A run with many random faults. Returns its trace, its duration and the fault counts.
fn run_with_faults(seed: u64) -> (u64, u64, String) {
    let mut two = Two::new(seed, Faults::rough());
    let mut ends = Vec::new();
    for round in 0..300 {
        let choice = two.net.random();
        let later = two.net.now() + choice % SECOND;
        match choice >> 60 {
            0 => two.net.reset(0, 1),
            1 => two.net.clog(1, 0, later),
            2 => two.net.clog(0, 1, later),
            3 => two.net.stall(0, later),
            4 => two.net.set_drift(0, (choice % 200_000) as i32),
            5 if round % 3 == 0 => {
                two.net.vanish(0);
                let mut server = two.net.restart(0);
                let options = ListenOptions::new(address(8001));
                two.listener = server.listen(&options, 1).unwrap().0;
                two.server = server;
            }
            _ => ends.extend(two.client.connect(address(8001), round)),
        }
        while let Ok((end, _)) = two.server.accept(two.listener) {
            two.server.register(end, 1_000 + round).unwrap();
            let _ = two.server.write(end, &[2; 50]);
        }
        for end in &ends {
            let _ = two.client.write(*end, &[1; 20]);
            let _ = read(&mut two.client, *end);
        }
        two.net.run_for(Duration::from_nanos(choice % 50_000_000));
        two.poll();
    }
    let fired = format!("{:?}", two.net.fired());
    (two.net.trace(), two.net.now(), fired)
}

#[test]
fn runs_with_many_faults_are_reproducible() {
    for seed in 0..20 {
        assert_eq!(run_with_faults(seed), run_with_faults(seed), "seed {seed}");
    }
    let (_, _, fired) = run_with_faults(1);
    for kind in ["reset", "clog", "vanish", "stall", "drift"] {
        assert!(fired.contains(kind), "{kind} is not in {fired}");
    }
}
