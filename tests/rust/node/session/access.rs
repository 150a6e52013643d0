//! Users and their rights against clients that try to keep or to exceed them.

use std::time::Duration;

use marline::reactor::backend::Backend;

use super::{Client, World};

/// A client that has authenticated as this user, without RESP2's limits for subscribed clients.
fn login(world: &mut World, name: &str) -> Client {
    let mut client = world.client();
    let reply = world.request(&mut client, &format!("HELLO 3 AUTH {name} pw\r\n"));
    assert!(reply.starts_with("%7\r\n"), "{name}: {reply}");
    client
}

/// Changes users as the administrator.
fn change(world: &mut World, admin: &mut Client, requests: &str) {
    for request in requests.lines() {
        let reply = world.request(admin, &format!("{}\r\n", request.trim()));
        assert!(!reply.starts_with('-'), "{request}: {reply}");
    }
}

const SPY: &str = "ACL SETUSER spy on >pw allkeys allchannels +@all";

#[test]
fn streams_end_when_their_command_or_channel_is_forbidden() {
    for (stream, withdrawn) in [
        ("MONITOR", "-monitor"),
        ("REPL TAIL", "-repl|tail"),
        ("SUBSCRIBE news", "-subscribe"),
        ("SUBSCRIBE news", "resetchannels"),
        ("PSUBSCRIBE *", "-@pubsub"),
        ("PSUBSCRIBE *", "resetchannels &news"),
    ] {
        let mut world = World::new();
        let mut admin = world.client();
        change(&mut world, &mut admin, SPY);
        let mut spy = login(&mut world, "spy");
        world.request(&mut spy, &format!("{stream}\r\n"));
        let publish = "SET k secret\r\nPUBLISH news secret\r\n";
        world.request(&mut admin, publish);
        assert!(spy.received().contains("secret"), "{stream}");
        // Another right has no effect on the stream.
        change(&mut world, &mut admin, "ACL SETUSER spy -get");
        world.request(&mut admin, publish);
        assert!(spy.received().contains("secret"), "{stream}");
        change(
            &mut world,
            &mut admin,
            &format!("ACL SETUSER spy {withdrawn}"),
        );
        world.request(&mut admin, publish);
        let rest = spy.received();
        assert!(!rest.contains("secret"), "{stream}, {withdrawn}: {rest}");
    }
}

#[test]
fn a_stream_cannot_be_kept_as_another_user() {
    for stream in ["MONITOR", "REPL TAIL", "SUBSCRIBE news"] {
        let mut world = World::new();
        let mut admin = world.client();
        let users = format!("{SPY}\nACL SETUSER other on >pw +ping");
        change(&mut world, &mut admin, &users);
        let mut spy = login(&mut world, "spy");
        world.request(&mut spy, &format!("{stream}\r\n"));
        let reply = world.request(&mut spy, "AUTH other pw\r\n");
        assert!(reply.contains("-NOPERM"), "{stream}: {reply}");
        let reply = world.request(&mut spy, "RESET\r\nAUTH other pw\r\n");
        assert!(reply.ends_with("+RESET\r\n+OK\r\n"), "{stream}: {reply}");
        world.request(&mut admin, "SET k secret\r\nPUBLISH news secret\r\n");
        let rest = spy.received();
        assert_eq!(rest, "", "{stream}");
    }
}

#[test]
fn a_denied_command_after_pending_writes_is_logged_once() {
    let mut world = World::new();
    let mut admin = world.client();
    change(&mut world, &mut admin, "ACL SETUSER app on >pw ~a +@all");
    let mut app = login(&mut world, "app");
    let replies = world.request(&mut app, "SET a 1\r\nSET a 2\r\nGET b\r\n");
    assert!(replies.starts_with("+OK\r\n+OK\r\n-NOPERM"), "{replies}");
    let log = world.request(&mut admin, "ACL LOG\r\n");
    assert!(
        log.starts_with("*1\r\n*14\r\n$5\r\ncount\r\n:1\r\n"),
        "{log}"
    );
}

#[test]
fn passwords_are_redacted_wherever_they_are_in_hello() {
    let mut world = World::new();
    let mut admin = world.client();
    change(&mut world, &mut admin, SPY);
    let mut monitor = world.client();
    world.request(&mut monitor, "MONITOR\r\n");
    for request in [
        "HELLO 3 AUTH spy pw",
        "HELLO 3 SETNAME AUTH AUTH spy pw",
        "HELLO 3 AUTH spy pw AUTH spy pw",
        "HELLO 3 AUTH spy pw AUTH",
    ] {
        world.request(&mut admin, &format!("{request}\r\n"));
        let line = monitor.received();
        assert!(line.contains("HELLO") && !line.contains("pw"), "{line}");
    }
}

#[test]
fn a_client_without_login_cannot_fill_the_memory() {
    let mut world = World::new();
    let mut admin = world.client();
    change(
        &mut world,
        &mut admin,
        &format!("{SPY}\nACL SETUSER default off"),
    );
    let mut stranger = world.client();
    let requests = "GET k\r\n".repeat(10_000);
    let mut sent = 0;
    // It never reads a reply.
    for _ in 0..2_000 {
        match stranger.backend.write(stranger.raw, requests.as_bytes()) {
            Ok(bytes) => sent += bytes,
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {}
            Err(_) => break,
        }
        world.run_for(Duration::from_micros(400));
    }
    let clients = world.request(&mut admin, "CLIENT LIST\r\n");
    let memory = clients
        .lines()
        .filter_map(|line| line.split("tot-mem=").nth(1));
    let memory = memory.map(|rest| rest.split(' ').next().unwrap().parse::<usize>().unwrap());
    let memory: usize = memory.max().unwrap();
    assert!(memory < 4 << 20, "{memory} bytes of {sent}: {clients}");
}

#[test]
fn the_rules_of_a_user_mean_the_same_after_they_were_stored() {
    let mut world = World::new();
    let mut admin = world.client();
    change(&mut world, &mut admin, "ACL SETUSER app on >pw ~a");
    for rule in [
        "+get|x ~*",
        "+eval|x +@all",
        "(~a) +@all +get)",
        "~a\u{2028}b",
    ] {
        let command = format!(
            "*4\r\n$3\r\nACL\r\n$7\r\nSETUSER\r\n$3\r\napp\r\n${}\r\n{rule}\r\n",
            rule.len()
        );
        let reply = world.request(&mut admin, &command);
        assert!(
            reply.starts_with("-ERR Error in ACL SETUSER modifier"),
            "{rule}: {reply}"
        );
    }
    let list = world.request(&mut admin, "ACL DRYRUN app GET b\r\n");
    assert!(list.contains("no permissions to run"), "{list}");
}
