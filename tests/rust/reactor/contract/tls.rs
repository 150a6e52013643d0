//! What goes wrong with encrypted connections.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::time::Duration;

use marline_base::config::TlsFiles;
use marline_net::reactor::limits::Limits;
use marline_net::reactor::protocol::Reason;
use marline_net::reactor::transport::{TlsConfig, TlsError};
use marline_net::tls::{self, create};
use rustls::{ClientConnection, StreamOwned};

use super::harness::{
    Acts, Calm, EncryptedKernel, EncryptedRough, EncryptedThreaded, Env, Pair, Probes, echo,
};

type EncryptedCalm = super::harness::Encrypted<Calm>;

#[test]
fn a_client_without_tls_receives_an_error() {
    let mut pair = Pair::<EncryptedRough>::new();
    let addr = pair.listen(echo());
    pair.client.with(|cx| cx.net.set_tls(None));
    pair.connect(addr, Acts::default().made(|cx| cx.net.write(b"PING\r\n")));
    pair.run_until_closed();
    let reply = EncryptedRough::tls().unwrap().plaintext_reply;
    assert_eq!(pair.client.app().data, reply);
    assert_eq!(pair.server.app().lines, ["start"]);
}

#[test]
fn a_server_without_tls_is_reported() {
    let mut pair = Pair::<EncryptedCalm>::new();
    pair.server.with(|cx| cx.net.set_tls(None));
    let addr = pair.listen(Acts::default().data(|cx, _| cx.net.write(b"-ERR\r\n")));
    pair.connect(addr, Acts::default());
    pair.run_until("the attempt failed", |pair| {
        !pair.client.app().failed.is_empty()
    });
    let reason = Reason::Tls(TlsError::Plaintext);
    assert_eq!(pair.client.app().failed, [(reason, 1)]);
    pair.run_until_empty();
}

#[test]
fn an_unfinished_handshake_times_out() {
    let mut pair = Pair::<EncryptedCalm>::with_limits(Limits {
        handshake_ms: 50,
        ..Limits::default()
    });
    let addr = pair.listen(echo());
    pair.client.with(|cx| cx.net.set_tls(None));
    pair.connect(addr, Acts::default());
    let begun = pair.now();
    pair.run_until_closed();
    assert!(pair.now() - begun >= 50_000_000);
    assert_eq!(pair.server.with(|cx| cx.net.stats().timed_out), 1);
}

#[test]
fn silent_connections_do_not_keep_clients_from_connecting() {
    let mut pair = Pair::<EncryptedCalm>::with_limits(Limits {
        handshakes_max: 5,
        ..Limits::default()
    });
    let addr = pair.listen(echo());
    pair.client.with(|cx| cx.net.set_tls(None));
    for _ in 0..20 {
        pair.connect(addr, Acts::default());
    }
    pair.run_until("the oldest were aborted", |pair| {
        pair.client.app().lost.len() == 15
    });
    let tls = EncryptedCalm::tls();
    pair.client.with(|cx| cx.net.set_tls(tls));
    pair.connect(addr, Acts::default().made(|cx| cx.net.write(b"hello")));
    pair.run_until("the client was answered", |pair| {
        pair.client.app().data == b"hello"
    });
    pair.abort_clients();
    pair.run_until_empty();
}

#[test]
fn a_crowd_of_handshakes_does_not_delay_an_open_connection() {
    let mut pair = Pair::<EncryptedCalm>::with_limits(Limits {
        accepts_per_turn: 8,
        ..Limits::default()
    });
    let addr = pair.listen(echo());
    pair.connect(addr, Acts::default());
    pair.run_until("one is open", |pair| pair.server.app().conns.len() == 1);
    (0..60).for_each(|_| pair.connect(addr, Acts::default()));
    pair.run_client_only();
    let mut writes = pair.server.with(|cx| cx.net.stats().writes);
    pair.run_until("all are open", |pair| {
        let before = std::mem::replace(&mut writes, pair.server.with(|cx| cx.net.stats().writes));
        assert!(
            writes - before <= 4,
            "{} handshakes in a turn",
            writes - before
        );
        let accepted = pair.server.with(|cx| cx.net.connections()) as u64;
        assert!(
            accepted <= writes + 16,
            "{accepted} were accepted, {writes} answered"
        );
        pair.server.app().conns.len() == 61
    });
    pair.abort_clients();
    pair.run_until_empty();
}

/// Connects with rustls alone, sends `hello`, reads the echo, and returns how the server saw the end.
fn end_of<E: Env>(end: fn(&mut StreamOwned<ClientConnection, TcpStream>)) -> Reason {
    let mut pair = Pair::<E>::new();
    let addr = pair.listen(echo());
    let config = E::tls().unwrap().client;
    #[expect(clippy::disallowed_methods, reason = "a client outside the reactor")]
    let client = std::thread::spawn(move || {
        let tls = ClientConnection::new(config, "localhost".try_into().unwrap()).unwrap();
        let mut stream = StreamOwned::new(tls, TcpStream::connect(addr).unwrap());
        stream.write_all(b"hello").unwrap();
        stream.read_exact(&mut [0; 5]).unwrap();
        end(&mut stream);
    });
    pair.run_until("the connection ended", |pair| {
        pair.server.app().lost.len() == 1
    });
    client.join().unwrap();
    assert_eq!(pair.server.app().data, b"hello");
    pair.server_reason().unwrap()
}

#[test]
fn a_stream_that_was_cut_is_an_error() {
    check_ends::<EncryptedKernel>();
    check_ends::<EncryptedThreaded>();
}

#[test]
fn a_connection_keeps_its_channel_binding_with_an_io_thread() {
    let mut pair = Pair::<EncryptedThreaded>::new();
    let acts = Acts::default().made(|cx| cx.net.write(&cx.net.channel_binding().unwrap()));
    let addr = pair.listen(acts.clone());
    pair.connect(addr, acts);
    pair.run_until("both have arrived", |pair| {
        pair.server.app().data.len() + pair.client.app().data.len() == 64
    });
    assert_eq!(pair.server.app().data, pair.client.app().data);
    pair.close_clients();
    pair.run_until_empty();
}

fn check_ends<E: Env>() {
    let ended = end_of::<E>(|stream| {
        stream.conn.send_close_notify();
        stream.flush().unwrap();
        assert_eq!(
            stream.read(&mut [0]).unwrap(),
            0,
            "close_notify of the server"
        );
    });
    assert_eq!(ended, Reason::Done);
    let cut = end_of::<E>(|stream| stream.sock.shutdown(std::net::Shutdown::Write).unwrap());
    assert_eq!(cut, Reason::Lost(ErrorKind::UnexpectedEof));
}

/// A new authority with a certificate for localhost. Returns the configuration of a server and its clients.
fn authority(name: &str, today: create::Date, days: u64) -> TlsConfig {
    let directory = format!("marline-{name}-{}", std::process::id());
    let directory: PathBuf = std::env::temp_dir().join(directory);
    let nodes = create::create(&directory, &["localhost".to_owned()], days, today).unwrap();
    let files = TlsFiles {
        certificate: nodes[0].certificate.clone(),
        key: nodes[0].key.clone(),
        authorities: None,
    };
    let config = tls::read(&files).unwrap();
    let client = tls::read_client(Some(&directory.join(create::CA))).unwrap();
    std::fs::remove_dir_all(directory).unwrap();
    TlsConfig { client, ..config }
}

#[test]
fn invalid_certificates_are_rejected() {
    let valid = authority("valid", (2024, 1, 1), 36_000);
    let other = authority("other", (2024, 1, 1), 36_000);
    let expired = authority("expired", (2024, 1, 1), 1);
    let future = authority("future", (2190, 1, 1), 1);
    for (server, client, host, failure) in [
        (&valid, &valid, "localhost", None),
        (&valid, &valid, "elsewhere", Some(TlsError::WrongHost)),
        (&valid, &other, "localhost", Some(TlsError::UnknownIssuer)),
        (&expired, &expired, "localhost", Some(TlsError::Expired)),
        (&future, &future, "localhost", Some(TlsError::NotYetValid)),
    ] {
        let mut pair = Pair::<EncryptedCalm>::new();
        pair.server.with(|cx| cx.net.set_tls(Some(server.clone())));
        pair.client.with(|cx| cx.net.set_tls(Some(client.clone())));
        let addr = pair.listen(echo());
        let name = format!("{host}:{}", addr.port());
        pair.env.set_name(&name, addr);
        pair.client
            .with(|cx| cx.net.connect(name, Probes::boxed(Acts::default())));
        pair.run_until("the attempt ended", |pair| {
            let app = pair.client.app();
            app.conns.len() + app.failed.len() == 1
        });
        let failed = pair.client.app().failed.first().map(|failed| failed.0);
        assert_eq!(failed, failure.map(Reason::Tls), "{host}");
        pair.run_for(Duration::from_millis(10));
        assert_eq!(
            pair.server.app().conns.len(),
            usize::from(failure.is_none())
        );
        pair.abort_clients();
        pair.run_until_empty();
    }
}

#[test]
fn new_certificates_apply_to_new_connections_only() {
    let [old, new] = ["old", "new"].map(|name| authority(name, (2024, 1, 1), 36_000));
    let mut pair = Pair::<EncryptedCalm>::new();
    let client = |pair: &mut Pair<EncryptedCalm>, config: &TlsConfig| {
        pair.client.with(|cx| cx.net.set_tls(Some(config.clone())));
    };
    pair.server.with(|cx| cx.net.set_tls(Some(old.clone())));
    client(&mut pair, &old);
    let addr = pair.listen(echo());
    let name = format!("localhost:{}", addr.port());
    pair.env.set_name(&name, addr);
    let connect = |pair: &mut Pair<EncryptedCalm>| {
        let (name, acts) = (name.clone(), Acts::default());
        pair.client
            .with(|cx| cx.net.connect(name, Probes::boxed(acts)));
    };
    connect(&mut pair);
    pair.run_until("connected", |pair| pair.client.app().conns.len() == 1);
    pair.server.with(|cx| cx.net.set_tls(Some(new.clone())));
    connect(&mut pair);
    pair.run_until("rejected", |pair| pair.client.app().failed.len() == 1);
    client(&mut pair, &new);
    connect(&mut pair);
    pair.run_until("connected", |pair| pair.client.app().conns.len() == 2);
    let first = pair.client.app().conns[0];
    pair.client.with(|cx| cx.net.write_to(first, b"still here"));
    pair.run_until("the first was answered", |pair| {
        pair.client.app().data == b"still here"
    });
    pair.close_clients();
    pair.run_until_empty();
    assert_eq!(pair.server_reason(), Some(Reason::Done));
}
