//! Outgoing connections.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use marline_net::reactor::limits::ListenOptions;
use marline_net::reactor::protocol::Reason;
use marline_net::reactor::reconnect::{Backoff, Reconnecting};

use super::harness::{ANY, Acts, Env, Pair, Probes, echo};

const MS: Duration = Duration::from_millis(1);

/// An address without a listener.
fn closed_address<E: Env>(pair: &mut Pair<E>) -> SocketAddr {
    let (port, addr) = pair
        .server
        .listen(&ListenOptions::new(ANY), Probes::boxed(echo()))
        .unwrap();
    pair.server.with(|cx| cx.net.stop_listening(port));
    pair.run_until("the port is closed", |pair| {
        pair.server.app().lines.ends_with(&["stop".into()])
    });
    pair.server.app_mut().lines.clear();
    addr
}

pub fn a_refused_attempt_is_reported_once<E: Env>() {
    let mut pair = Pair::<E>::new();
    let addr = closed_address(&mut pair);
    pair.connect(addr, Acts::default());
    assert!(
        pair.client.app().failed.is_empty(),
        "reported within the call"
    );
    pair.run_until("the attempt failed", |pair| {
        !pair.client.app().failed.is_empty()
    });
    pair.run_for(20 * MS);
    assert_eq!(
        pair.client.app().failed,
        [(Reason::Lost(ErrorKind::ConnectionRefused), 1)]
    );
    assert_eq!(pair.client.app().lines, ["start", "stop"]);
    assert_eq!(pair.client.with(|cx| cx.net.stats().connects_failed), 1);
    pair.run_until_empty();
}

pub fn failed_attempts_are_repeated_after_the_delay_of_the_factory<E: Env>() {
    let mut pair = Pair::<E>::new();
    let addr = closed_address(&mut pair);
    pair.client.app_mut().retry = Some(10 * MS);
    let begun = pair.now();
    pair.connect(addr, Acts::default().made(|cx| cx.net.write(b"at last")));
    pair.run_until("three attempts failed", |pair| {
        pair.client.app().failed.len() == 3
    });
    assert!(Duration::from_nanos(pair.now() - begun) >= 20 * MS);
    assert_eq!(
        pair.client
            .app()
            .failed
            .iter()
            .map(|failed| failed.1)
            .collect::<Vec<_>>(),
        [1, 2, 3]
    );
    pair.server
        .listen(&ListenOptions::new(addr), Probes::boxed(Acts::default()))
        .unwrap();
    pair.run_until("the data arrived", |pair| {
        pair.server.app().data == b"at last"
    });
    pair.close_clients();
    pair.run_until_empty();
}

pub fn the_reconnect_delay_starts_over_after_received_data<E: Env>() {
    let mut pair = Pair::<E>::new();
    // Closes the first three connections at once, the others after sending a byte.
    let addr = pair.listen(Acts::default().made(|cx| {
        if cx.app.conns.len() > 3 {
            cx.net.write(b"!");
        }
        cx.app.lines.push(format!("{}", cx.net.now() / 1_000_000));
        cx.net.lose_connection();
    }));
    let backoff = Backoff {
        initial: 20 * MS,
        factor: 4.0,
        max: 320 * MS,
        jitter: 0.0,
        retries: Some(10),
    };
    let factory = Reconnecting::new(*Probes::boxed(Acts::default()), backoff);
    let connector = pair
        .client
        .with(|cx| cx.net.connect(addr, Box::new(factory)));
    pair.run_until("there were six connections", |pair| {
        pair.server.app().conns.len() == 6
    });
    let times: Vec<u64> = pair
        .server
        .app()
        .lines
        .iter()
        .filter_map(|line| line.parse().ok())
        .collect();
    let gaps: Vec<u64> = times.windows(2).map(|pair| pair[1] - pair[0]).collect();
    let slack = if E::ROUGH { 70 } else { 40 };
    for (gap, wanted) in gaps.iter().zip([20, 80, 320, 20, 20]) {
        assert!(
            (wanted..wanted + slack).contains(gap),
            "{gaps:?}: {gap} ms instead of {wanted} ms"
        );
    }
    pair.client.with(|cx| cx.net.disconnect(connector));
    pair.run_until_empty();
    pair.run_for(500 * MS);
    assert_eq!(
        pair.server.app().conns.len(),
        6,
        "reconnected after the disconnect"
    );
    assert_eq!(pair.client.app().count("stop"), 1);
}

pub fn host_names_are_resolved<E: Env>() {
    let mut pair = Pair::<E>::new();
    let addr = pair.listen(echo());
    let name = format!("localhost:{}", addr.port());
    pair.env.set_name(&name, addr);
    pair.client.with(|cx| {
        cx.net.connect(
            name.as_str(),
            Probes::boxed(Acts::default().made(|cx| cx.net.write(b"hi"))),
        )
    });
    pair.client.with(|cx| {
        cx.net
            .connect("no.such.name.invalid:1", Probes::boxed(Acts::default()))
    });
    pair.run_until("one name was resolved, one was not", |pair| {
        pair.client.app().data == b"hi" && pair.client.app().failed.len() == 1
    });
    pair.close_clients();
    pair.run_until_empty();
}

pub fn a_disconnected_connector_stops<E: Env>() {
    let mut pair = Pair::<E>::new();
    let addr = pair.listen(echo());
    let refused = closed_address(&mut pair);
    pair.client.app_mut().retry = Some(5 * MS);
    let (up, down) = pair.client.with(|cx| {
        let up = cx.net.connect(addr, Probes::boxed(Acts::default()));
        let down = cx.net.connect(refused, Probes::boxed(Acts::default()));
        let never = cx.net.connect(refused, Probes::boxed(Acts::default()));
        cx.net.disconnect(never);
        (up, down)
    });
    pair.run_until("one connector is connected, one is retrying", |pair| {
        pair.server.app().conns.len() == 1
            && pair.client.app().conns.len() == 1
            && pair.client.app().failed.len() >= 2
    });
    pair.client.with(|cx| {
        cx.net.disconnect(up);
        cx.net.disconnect(down);
        cx.net.disconnect(down);
    });
    pair.run_until_empty();
    let failed = pair.client.app().failed.len();
    pair.run_for(30 * MS);
    assert_eq!(pair.client.app().failed.len(), failed);
    assert_eq!(pair.client.app().count("client lost"), 1);
    let starts = pair.client.app().count("start");
    assert_eq!(pair.client.app().count("stop"), starts);
}
