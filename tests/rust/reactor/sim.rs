//! Scenarios that need a simulation: reproducible runs, a cut network, no free descriptors.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::net::SocketAddr;
use std::time::Duration;

use marline_net::reactor::Reactor;
use marline_net::reactor::app::{App, Cx};
use marline_net::reactor::backend::Backend;
use marline_net::reactor::id::ConnId;
use marline_net::reactor::limits::{Limits, ListenOptions};
use marline_net::reactor::protocol::{ClientFactory, Factory, Protocol, Reason, Retry};
use marline_net::reactor::reconnect::{Backoff, Reconnecting};
use simulation::net::{Faults, SimBackend, SimNet};

#[derive(Default)]
struct Count {
    made: u64,
    lost: u64,
    received: u64,
    failed: Vec<Reason>,
    conns: Vec<ConnId>,
}

impl App for Count {
    type Message = ();
}

/// Replies, delays, aborts and closes at random.
#[derive(Clone)]
struct RandomPeer {
    writes_first: bool,
}

impl Protocol<Count> for RandomPeer {
    fn connection_made(&mut self, cx: &mut Cx<'_, Count>) {
        cx.app.made += 1;
        cx.app.conns.push(cx.net.id());
        if self.writes_first {
            cx.net.write(b"hello, hello, hello");
        }
    }
    fn data_received(&mut self, cx: &mut Cx<'_, Count>, data: &[u8]) {
        cx.app.received += data.len() as u64;
        let id = cx.net.id();
        match cx.net.random() % 40 {
            0 => cx.net.abort_connection(),
            1 => cx.net.lose_connection(),
            2 => cx.net.lose_write_connection(),
            3 => drop(
                cx.net
                    .call_later(Duration::from_millis(3), move |cx| cx.net.abort(id)),
            ),
            4 => {
                cx.net.pause_reading();
                cx.net.call_later(Duration::from_millis(2), move |cx| {
                    cx.net.resume_reading_of(id);
                });
            }
            5 => cx.net.defer_to_thread(
                || 5,
                move |cx, n| {
                    cx.net.write_to(id, &[b'5'; 5][..n]);
                },
            ),
            _ => cx.net.write(data),
        }
    }
    fn connection_lost(&mut self, cx: &mut Cx<'_, Count>, _: &Reason) {
        cx.app.lost += 1;
    }
}

impl Factory<Count> for RandomPeer {
    fn build_protocol(
        &mut self,
        _: &mut Cx<'_, Count>,
        _: SocketAddr,
    ) -> Option<Box<dyn Protocol<Count>>> {
        Some(Box::new(self.clone()))
    }
}

impl ClientFactory<Count> for RandomPeer {
    fn connection_failed(&mut self, app: &mut Count, reason: &Reason, _: u32) -> Retry {
        app.failed.push(*reason);
        Retry::Stop
    }
}

struct Pair {
    net: SimNet,
    server: Reactor<SimBackend, Count>,
    client: Reactor<SimBackend, Count>,
    addr: SocketAddr,
}

impl Pair {
    fn new(seed: u64, faults: Faults, limits: Limits) -> Self {
        let net = SimNet::new(seed, faults);
        let mut server = Reactor::new(net.node(), Count::default(), limits);
        let client = Reactor::new(net.node(), Count::default(), limits);
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        let addr = server
            .listen(
                &ListenOptions::new(any),
                Box::new(RandomPeer {
                    writes_first: false,
                }),
            )
            .unwrap()
            .1;
        Pair {
            net,
            server,
            client,
            addr,
        }
    }

    /// Runs until the given time.
    fn until_ms(&mut self, ms: u64) {
        let end = ms * 1_000_000;
        while self.net.now() < end {
            self.server.turn(None).unwrap();
            self.client.turn(None).unwrap();
            let wakes = [self.server.next_wake(), self.client.next_wake(), Some(end)];
            assert!(self.net.advance(wakes.into_iter().flatten().min()));
        }
    }
}

/// A run of ten reconnecting clients. Returns its trace and totals.
fn run(seed: u64, is_encrypted: bool) -> [u64; 6] {
    // A TLS handshake has some 500 bytes.
    let scale = if is_encrypted { 50 } else { 1 };
    let limits = Limits {
        flush_ms: 50,
        linger_ms: 30,
        read_bytes_per_connection: 4 * scale,
        read_bytes_per_turn: 9 * scale,
        ..Limits::default()
    };
    let faults = Faults {
        refuse_percent: 20,
        ..Faults::rough()
    };
    let mut pair = Pair::new(seed, faults, limits);
    if is_encrypted {
        let config = simulation::tls::config(seed);
        pair.server.with(|cx| cx.net.set_tls(Some(config.clone())));
        pair.client.with(|cx| cx.net.set_tls(Some(config)));
    }
    let connectors: Vec<_> = (0..10)
        .map(|_| {
            let factory = Reconnecting::new(RandomPeer { writes_first: true }, Backoff::default());
            pair.client
                .with(|cx| cx.net.connect(pair.addr, Box::new(factory)))
        })
        .collect();
    pair.until_ms(400);
    pair.client.with(|cx| {
        connectors
            .iter()
            .for_each(|connector| cx.net.disconnect(*connector));
    });
    pair.until_ms(1_500);
    pair.client.with(|cx| cx.net.stop());
    pair.server.with(|cx| cx.net.stop());
    pair.until_ms(15_000);
    let (server, client) = (pair.server.app(), pair.client.app());
    assert_eq!(
        (server.made, client.made),
        (server.lost, client.lost),
        "seed {seed}: a connection was not lost exactly once"
    );
    assert!(
        server.made >= 10,
        "seed {seed}: {} connections",
        server.made
    );
    for node in [0, 1] {
        assert_eq!(
            pair.net.sockets(node),
            0,
            "seed {seed}: node {node} has sockets left"
        );
    }
    [
        pair.net.trace(),
        pair.net.now(),
        server.made,
        client.made,
        server.received,
        client.received,
    ]
}

#[test]
fn runs_with_the_same_seed_are_identical() {
    let mut traces = Vec::new();
    let seeds = 90;
    for seed in 1..=seeds {
        let is_encrypted = seed > 60;
        let first = run(seed, is_encrypted);
        assert_eq!(first, run(seed, is_encrypted), "seed {seed}");
        traces.push(first[0]);
    }
    traces.sort_unstable();
    traces.dedup();
    assert_eq!(
        traces.len(),
        seeds as usize,
        "different seeds gave the same run"
    );
}

#[test]
fn without_descriptors_connections_are_refused_and_the_port_recovers() {
    let mut pair = Pair::new(1, Faults::calm(), Limits::default());
    // One for the listener, two for connections.
    pair.net.set_descriptors_max(0, 3);
    for _ in 0..10 {
        pair.client.with(|cx| {
            cx.net.connect(
                pair.addr,
                Box::new(RandomPeer {
                    writes_first: false,
                }),
            )
        });
    }
    pair.until_ms(50);
    assert_eq!(
        pair.server
            .with(|cx| (cx.net.connections(), cx.net.stats().refused)),
        (2, 8)
    );
    assert!(
        pair.server.with(|cx| cx.net.stats().turns) < 200,
        "the loop spins"
    );
    pair.net.set_descriptors_max(0, 100);
    pair.client.with(|cx| {
        cx.net.connect(
            pair.addr,
            Box::new(RandomPeer {
                writes_first: false,
            }),
        )
    });
    pair.until_ms(100);
    assert_eq!(pair.server.with(|cx| cx.net.connections()), 3);
}

#[test]
fn an_attempt_over_a_cut_link_times_out_or_succeeds_after_heal() {
    let mut pair = Pair::new(
        1,
        Faults::calm(),
        Limits {
            connect_ms: 1_500,
            ..Limits::default()
        },
    );
    pair.net.cut(1, 0);
    pair.client.with(|cx| {
        cx.net
            .connect(pair.addr, Box::new(RandomPeer { writes_first: true }))
    });
    pair.until_ms(1_600);
    assert_eq!(pair.client.app().failed, [Reason::TimedOut]);
    pair.client.with(|cx| {
        cx.net
            .connect(pair.addr, Box::new(RandomPeer { writes_first: true }))
    });
    pair.until_ms(1_800);
    assert_eq!(pair.server.app().received, 0);
    pair.net.heal();
    // TCP repeats the attempt after a second.
    pair.until_ms(2_700);
    assert!(
        pair.server.app().received >= 19,
        "{}",
        pair.server.app().received
    );
}

#[test]
fn data_stay_in_order_on_a_link_that_is_cut_again_before_they_are_retransmitted() {
    let net = SimNet::new(1, Faults::calm());
    let (mut server, mut client) = (net.node(), net.node());
    let (from, to) = (client.node(), server.node());
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let (listener, address) = server.listen(&ListenOptions::new(any), 1).unwrap();
    let sender = client.connect(address, 2).unwrap();
    net.run_for(Duration::from_millis(10));
    let (receiver, _) = server.accept(listener).unwrap();
    net.cut(from, to);
    client.write(sender, b"first ").unwrap();
    net.run_for(Duration::from_millis(10));
    client.write(sender, b"second").unwrap();
    net.heal();
    net.cut(from, to);
    net.run_for(Duration::from_secs(1));
    net.heal();
    net.run_for(Duration::from_secs(2));
    let mut received = [0; 12];
    assert_eq!(server.read(receiver, &mut received).unwrap(), 12);
    assert_eq!(&received, b"first second");
}

#[test]
fn data_do_not_arrive_if_earlier_ones_are_lost_with_their_sender() {
    let net = SimNet::new(1, Faults::calm());
    let (mut server, mut client) = (net.node(), net.node());
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let (listener, address) = server.listen(&ListenOptions::new(any), 1).unwrap();
    let sender = client.connect(address, 2).unwrap();
    net.run_for(Duration::from_millis(10));
    let (receiver, _) = server.accept(listener).unwrap();
    net.set_link(client.node(), server.node(), 5_000_000..=5_000_000, 0);
    net.cut(client.node(), server.node());
    client.write(sender, b"first ").unwrap();
    net.run_for(Duration::from_millis(10));
    client.write(sender, b"second").unwrap();
    net.run_for(Duration::from_millis(3));
    net.crash(client.node());
    net.heal();
    for _ in 0..10 {
        net.run_for(Duration::from_millis(1));
        assert!(server.read(receiver, &mut [0; 12]).is_err());
    }
}

#[test]
fn data_that_are_on_their_way_at_the_end_of_a_cut_arrive_after_those_that_it_has_held() {
    for cut_ms in 190..210 {
        let net = SimNet::new(1, Faults::calm());
        net.set_resolution(5_000_000);
        let (mut server, mut client) = (net.node(), net.node());
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        let (listener, address) = server.listen(&ListenOptions::new(any), 1).unwrap();
        let sender = client.connect(address, 2).unwrap();
        net.run_for(Duration::from_millis(20));
        let (receiver, _) = server.accept(listener).unwrap();
        net.cut(client.node(), server.node());
        client.write(sender, b"first ").unwrap();
        net.run_for(Duration::from_millis(cut_ms));
        client.write(sender, b"second").unwrap();
        net.heal();
        net.run_for(Duration::from_secs(2));
        let mut received = [0; 12];
        assert_eq!(server.read(receiver, &mut received).unwrap(), 12);
        assert_eq!(&received, b"first second", "after {cut_ms} ms");
    }
}

#[test]
fn a_crash_closes_the_connections_of_the_peer() {
    let mut pair = Pair::new(1, Faults::calm(), Limits::default());
    pair.client.with(|cx| {
        cx.net.connect(
            pair.addr,
            Box::new(RandomPeer {
                writes_first: false,
            }),
        )
    });
    pair.until_ms(50);
    assert_eq!((pair.client.app().made, pair.client.app().lost), (1, 0));
    pair.net.crash(0);
    let Pair {
        net, mut client, ..
    } = pair;
    while client.app().lost == 0 {
        client.turn(None).unwrap();
        assert!(net.advance(client.next_wake()));
    }
}

#[test]
fn a_stop_waits_for_its_deadline_without_spinning() {
    let mut pair = Pair::new(
        1,
        Faults::calm(),
        Limits {
            drain_ms: 400,
            flush_ms: 10_000,
            ..Limits::default()
        },
    );
    for _ in 0..3 {
        let factory = Reconnecting::new(
            RandomPeer {
                writes_first: false,
            },
            Backoff::default(),
        );
        pair.client
            .with(|cx| cx.net.connect(pair.addr, Box::new(factory)));
    }
    pair.until_ms(50);
    assert_eq!(pair.client.app().made, 3);
    // The peer does not answer, and the output exceeds its receive window.
    pair.net.cut(0, 1);
    pair.net.cut(1, 0);
    pair.client.with(|cx| {
        for id in cx.app.conns.clone() {
            cx.net.write_to(id, &[0; 200_000]);
        }
        cx.net.stop();
    });
    let before = pair.client.with(|cx| cx.net.stats().turns);
    pair.until_ms(300);
    assert_eq!(
        (
            pair.client.app().lost,
            pair.client.with(|cx| cx.net.connections())
        ),
        (0, 3)
    );
    pair.until_ms(1_000);
    assert_eq!(
        (
            pair.client.app().lost,
            pair.client.with(|cx| cx.net.connections())
        ),
        (3, 0)
    );
    let turns = pair.client.with(|cx| cx.net.stats().turns) - before;
    assert!(turns < 100, "{turns} turns");
}

#[test]
fn a_stop_without_open_connections_completes_at_once() {
    let mut pair = Pair::new(1, Faults::calm(), Limits::default());
    pair.client.with(|cx| {
        cx.net.connect(
            pair.addr,
            Box::new(RandomPeer {
                writes_first: false,
            }),
        )
    });
    pair.until_ms(50);
    pair.server.with(|cx| cx.net.stop());
    let begun = pair.net.now();
    while pair.server.turn(None).unwrap() {
        pair.client.turn(None).unwrap();
        let wakes = [pair.server.next_wake(), pair.client.next_wake()];
        assert!(pair.net.advance(wakes.into_iter().flatten().min()));
    }
    let took = Duration::from_nanos(pair.net.now() - begun);
    assert!(took < Duration::from_millis(5), "{took:?}");
    pair.server.with(|cx| cx.net.stop());
    assert!(
        !pair.server.turn(None).unwrap(),
        "a stop with nothing open took more than one turn"
    );
}

#[test]
fn a_solo_reactor_runs_without_a_driver() {
    let mut reactor = Reactor::new(
        SimNet::solo(1, Faults::calm()),
        Count::default(),
        Limits::default(),
    );
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let addr = reactor
        .listen(
            &ListenOptions::new(any),
            Box::new(RandomPeer {
                writes_first: false,
            }),
        )
        .unwrap()
        .1;
    reactor.with(|cx| {
        cx.net
            .connect(addr, Box::new(RandomPeer { writes_first: true }));
        cx.net
            .call_later(Duration::from_secs(3600), |cx| cx.net.stop());
    });
    reactor.run().unwrap();
    assert_eq!((reactor.app().made, reactor.app().lost), (2, 2));
    assert!(reactor.with(|cx| cx.net.now()) >= 3_600_000_000_000);
}
