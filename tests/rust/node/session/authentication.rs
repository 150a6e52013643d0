//! Passwords are hashed on another thread: what the client sends meanwhile waits, and the users may change.

use std::time::Duration;

use marline::reactor::backend::Backend;

use super::{Client, World};

/// Longest duration of a job in the simulated network.
const LONG_NS: u64 = 1_000_000_000;

const WRONG: &str = "-WRONGPASS invalid username-password pair or user is disabled.\r\n";

/// Of the password `secret`.
const HASH: &str = "$argon2id$v=19$m=19456,t=2,p=1$c2FsdHNhbHRzYWx0c2FsdA$6G4RVhNf4sYzxbGJQzsImNwnF3BnniV+nogjylwdjiA";

/// A node with a user whose password it has not seen yet.
fn world_with_user() -> World {
    let mut world = World::new();
    let mut admin = world.client();
    let request = format!("ACL SETUSER app on #{HASH} +@all ~*\r\n");
    assert_eq!(world.request(&mut admin, &request), "+OK\r\n");
    world
}

#[test]
fn commands_after_auth_run_as_the_authenticated_user() {
    let mut world = world_with_user();
    for auth in ["AUTH app secret", "HELLO 2 AUTH app secret SETNAME x"] {
        let mut client = world.client();
        let requests = format!("PING\r\n{auth}\r\nACL WHOAMI\r\nAUTH app wrong\r\nACL WHOAMI\r\n");
        let replies = world.request(&mut client, &requests);
        assert!(replies.starts_with("+PONG\r\n"), "{replies}");
        let last = format!("$3\r\napp\r\n{WRONG}$3\r\napp\r\n");
        assert!(replies.ends_with(&last), "{replies}");
    }
}

#[test]
fn a_user_that_is_changed_while_its_password_is_hashed_has_the_new_state() {
    for (change, expected) in [
        ("ACL SETUSER app off", WRONG),
        ("ACL DELUSER app", WRONG),
        ("ACL SETUSER app resetpass", WRONG),
        ("ACL SETUSER app -@all +ping", "+OK\r\n"),
    ] {
        let mut world = world_with_user();
        let (mut client, mut admin) = (world.client(), world.client());
        world.net.set_job_delay_max(0, Some(LONG_NS));
        assert_eq!(world.request(&mut client, "AUTH app secret\r\n"), "");
        world.net.set_job_delay_max(0, Some(0));
        world.request(&mut admin, &format!("{change}\r\n"));
        assert_eq!(client.received(), "", "the hash is not known yet");
        world.run_for(Duration::from_nanos(LONG_NS));
        assert_eq!(client.received(), expected, "{change}");
        if expected == "+OK\r\n" {
            let reply = world.request(&mut client, "GET k\r\n");
            assert!(reply.starts_with("-NOPERM"), "{reply}");
        }
    }
}

#[test]
fn clients_that_leave_while_their_password_is_hashed_change_nothing_for_others() {
    let mut world = world_with_user();
    world.net.set_job_delay_max(0, Some(LONG_NS));
    for number in 0..3 {
        let mut client = world.client();
        world.request(&mut client, &format!("AUTH app {number}\r\n"));
        client.backend.close(client.raw, true);
    }
    let mut client = world.client();
    world.request(&mut client, "AUTH app secret\r\n");
    world.run_for(Duration::from_nanos(4 * LONG_NS));
    assert_eq!(client.received(), "+OK\r\n");
}

#[test]
fn a_password_that_was_right_is_accepted_at_once() {
    let mut world = world_with_user();
    let mut client = world.client();
    assert_eq!(world.request(&mut client, "AUTH app secret\r\n"), "+OK\r\n");
    world.net.set_job_delay_max(0, Some(LONG_NS));
    let mut next = world.client();
    assert_eq!(world.request(&mut next, "AUTH app secret\r\n"), "+OK\r\n");
    // Not any more, although the password was right before.
    world.net.set_job_delay_max(0, Some(0));
    let change = "ACL SETUSER app resetpass >other\r\n";
    assert_eq!(world.request(&mut client, change), "+OK\r\n");
    assert_eq!(world.request(&mut next, "AUTH app secret\r\n"), WRONG);
}

#[test]
fn too_many_passwords_at_once_are_an_error() {
    let mut world = world_with_user();
    world.net.set_job_delay_max(0, Some(LONG_NS));
    let mut clients: Vec<_> = (0..513).map(|_| world.client()).collect();
    for (number, client) in clients.iter_mut().enumerate() {
        let request = format!("AUTH app {number}\r\n");
        (client.backend)
            .write(client.raw, request.as_bytes())
            .unwrap();
    }
    world.run_for(Duration::from_millis(5));
    let errors = clients.iter_mut().map(Client::received);
    let errors: Vec<String> = errors.filter(|reply| !reply.is_empty()).collect();
    assert_eq!(errors.len(), 1, "{errors:?}");
    assert!(errors[0].starts_with("-ERR too many clients"), "{errors:?}");
}

#[test]
fn passwords_cannot_be_checked_inside_a_transaction() {
    let mut world = world_with_user();
    let mut client = world.client();
    let replies = world.request(&mut client, "MULTI\r\nAUTH app secret\r\nPING\r\nEXEC\r\n");
    let exec = "*2\r\n-ERR AUTH cannot run inside MULTI\r\n+PONG\r\n";
    assert!(replies.ends_with(exec), "{replies}");
}

/// A client of another host.
fn client_from(world: &mut World, ip: &str) -> Client {
    let mut backend = world.net.node();
    world.net.set_ip(backend.node(), ip.parse().unwrap());
    let raw = backend.connect(world.address, 1).unwrap();
    world.run_for(Duration::from_millis(5));
    Client { backend, raw }
}

fn is_closed(client: &mut Client) -> bool {
    matches!(client.backend.read(client.raw, &mut [0]), Ok(0))
}

#[test]
fn an_address_waits_after_failed_authentications() {
    let mut world = World::with(&[
        ("bind", "0.0.0.0"),
        ("insecure", "yes"),
        ("auth-max-failures", "3"),
    ]);
    let mut local = client_from(&mut world, "127.0.0.1");
    let user = format!("ACL SETUSER app on #{HASH} +@all ~*\r\n");
    assert_eq!(world.request(&mut local, &user), "+OK\r\n");
    // Guesses at the same time.
    let mut guessers: Vec<Client> = (0..20)
        .map(|_| client_from(&mut world, "10.0.0.9"))
        .collect();
    for (number, guesser) in guessers.iter_mut().enumerate() {
        let request = format!("AUTH app {number}\r\n");
        (guesser.backend)
            .write(guesser.raw, request.as_bytes())
            .unwrap();
    }
    world.run_for(Duration::from_millis(100));
    let replies: Vec<String> = guessers.iter_mut().map(Client::received).collect();
    let wait = "-ERR too many failed authentications from this address: try again in 1 seconds\r\n";
    let count = |text| replies.iter().filter(|reply| *reply == text).count();
    assert_eq!((count(WRONG), count(wait)), (3, 17), "{replies:?}");
    let right = "AUTH app secret\r\n";
    let mut same = client_from(&mut world, "10.0.0.9");
    let mut other = client_from(&mut world, "10.0.0.8");
    assert_eq!(world.request(&mut same, right), wait);
    assert_eq!(world.request(&mut other, right), "+OK\r\n");
    assert_eq!(world.request(&mut guessers[0], "PING\r\n"), "+PONG\r\n");
    world.run_for(Duration::from_secs(1));
    assert_eq!(world.request(&mut same, right), "+OK\r\n");
    // The node's own machine is exempt.
    assert_eq!(
        world.request(&mut local, &"AUTH app x\r\n".repeat(9)),
        WRONG.repeat(9)
    );
}

#[test]
fn a_client_that_does_not_authenticate_in_time_is_disconnected() {
    let mut world = World::with(&[("auth-timeout", "1")]);
    let mut open = world.client();
    let change = format!("ACL SETUSER default resetpass #{HASH}\r\n");
    assert_eq!(world.request(&mut open, &change), "+OK\r\n");
    let (mut silent, mut busy, mut known) = (world.client(), world.client(), world.client());
    assert_eq!(world.request(&mut known, "AUTH secret\r\n"), "+OK\r\n");
    for _ in 0..4 {
        world.run_for(Duration::from_millis(200));
        assert!(world.request(&mut busy, "PING\r\n").starts_with("-NOAUTH"));
    }
    world.run_for(Duration::from_millis(200));
    for late in [&mut silent, &mut busy] {
        let error = late.received();
        assert!(
            error.ends_with("no successful AUTH within auth-timeout\r\n"),
            "{error}"
        );
        assert!(is_closed(late));
    }
    for client in [&mut open, &mut known] {
        assert_eq!(world.request(client, "PING\r\n"), "+PONG\r\n");
    }
}

#[test]
fn the_connections_of_an_address_are_limited() {
    let mut world = World::with(&[
        ("bind", "0.0.0.0"),
        ("insecure", "yes"),
        ("maxclients-per-address", "2"),
    ]);
    let mut clients: Vec<Client> = ["2001:db8::1", "2001:db8::2", "2001:db8::3", "2001:db8:1::1"]
        .iter()
        .map(|ip| client_from(&mut world, ip))
        .collect();
    let replies: Vec<String> = (clients.iter_mut())
        .map(|client| world.request(client, "PING\r\n"))
        .collect();
    let (pong, error) = (
        "+PONG\r\n",
        "-ERR max number of clients per address reached\r\n",
    );
    assert_eq!(replies, [pong, pong, error, pong]);
    assert!(is_closed(&mut clients[2]));
    for at in [0, 2] {
        let client = &mut clients[at];
        client.backend.close(client.raw, false);
    }
    world.run_for(Duration::from_millis(5));
    let mut next = client_from(&mut world, "2001:db8::4");
    assert_eq!(world.request(&mut next, "PING\r\n"), pong);
}
