//! Tokens in place of passwords: their rights, their end, and their revocation.

use std::time::Duration;

use marline::access::token::{Grant, TokenKeys};
use marline::reactor::backend::Backend;

use super::{Client, World};

const KEYS: &str = "key HS256 issuer a-secret-with-more-than-32-characters";

fn keys() -> TokenKeys {
    TokenKeys::parse(KEYS).unwrap()
}

/// A node with a user that has no password.
fn world() -> World {
    let mut world = World::start(&[], |node| node.with_token_keys(keys()));
    let mut admin = world.client();
    let user = "ACL SETUSER app on ~app:* &* +@all -@dangerous\r\n";
    assert_eq!(world.request(&mut admin, user), "+OK\r\n");
    assert_eq!(world.request(&mut admin, "SET app:1 value\r\n"), "+OK\r\n");
    world
}

/// A token that is valid for `seconds`.
fn token(world: &World, id: &str, scope: &str, seconds: u64) -> String {
    let now = world.net.wall_ms(0) / 1_000;
    let grant = Grant {
        user: "app",
        scope,
        audience: "marline",
        id,
        valid: [now, now + seconds],
    };
    keys().sign(None, &grant).unwrap()
}

fn is_closed(client: &mut Client) -> bool {
    matches!(client.backend.read(client.raw, &mut [0]), Ok(0))
}

#[test]
fn a_token_has_at_most_the_rights_of_its_user() {
    for (scope, allowed) in [
        ("read:app:1", &["GET app:1"][..]),
        ("read:*", &["GET app:1", "GET app:2"]),
        ("write:app:2", &["SET app:2 x"]),
        (
            "readwrite:app:2",
            &["GET app:2", "SET app:2 x", "GETDEL app:2"],
        ),
        ("pubsub:news", &["PUBLISH news x"]),
        (
            "all",
            &[
                "GET app:1",
                "GET app:2",
                "SET app:2 x",
                "GETDEL app:2",
                "PUBLISH news x",
                "PUBLISH other x",
                "DBSIZE",
            ],
        ),
    ] {
        let mut world = world();
        let mut client = world.client();
        let token = token(&world, "1", scope, 60);
        assert_eq!(
            world.request(&mut client, &format!("AUTH {token}\r\n")),
            "+OK\r\n"
        );
        for command in [
            "GET app:1",
            "GET app:2",
            "GET other",
            "SET app:2 x",
            "SET other x",
            "GETDEL app:2",
            "PUBLISH news x",
            "PUBLISH other x",
            "KEYS *",
            "DBSIZE",
            "FLUSHALL",
            "CONFIG GET *",
        ] {
            let reply = world.request(&mut client, &format!("{command}\r\n"));
            let is_allowed = !reply.starts_with("-NOPERM");
            assert_eq!(
                is_allowed,
                allowed.contains(&command),
                "{scope}: {command}: {reply}"
            );
        }
    }
}

#[test]
fn a_token_belongs_to_one_user() {
    let mut world = world();
    let mut client = world.client();
    let token = token(&world, "1", "all", 60);
    let other = format!("AUTH default {token}\r\n");
    let error = "-WRONGPASS invalid token: it belongs to another user\r\n";
    assert_eq!(world.request(&mut client, &other), error);
    for auth in [
        format!("AUTH app {token}"),
        format!("HELLO 2 AUTH app {token}"),
    ] {
        let replies = world.request(&mut client, &format!("{auth}\r\nACL WHOAMI\r\nRESET\r\n"));
        assert!(replies.ends_with("$3\r\napp\r\n+RESET\r\n"), "{replies}");
    }
    world.request(&mut client, "ACL SETUSER app off\r\n");
    let error = "-WRONGPASS invalid token: its user does not exist or is off\r\n";
    assert_eq!(
        world.request(&mut client, &format!("AUTH {token}\r\n")),
        error
    );
}

#[test]
fn a_connection_ends_with_its_token_unless_it_is_renewed() {
    let mut world = world();
    let short = token(&world, "1", "all", 2);
    let (mut idle, mut subscribed, mut renewed) = (world.client(), world.client(), world.client());
    for client in [&mut idle, &mut subscribed, &mut renewed] {
        assert_eq!(
            world.request(client, &format!("AUTH {short}\r\n")),
            "+OK\r\n"
        );
    }
    world.request(&mut subscribed, "SUBSCRIBE news\r\n");
    let long = token(&world, "2", "all", 60);
    assert_eq!(
        world.request(&mut renewed, &format!("AUTH {long}\r\n")),
        "+OK\r\n"
    );
    world.run_for(Duration::from_secs(2));
    assert!(is_closed(&mut idle) && is_closed(&mut subscribed));
    assert_eq!(
        world.request(&mut renewed, "GET app:1\r\n"),
        "$5\r\nvalue\r\n"
    );
    let mut late = world.client();
    let error = "-WRONGPASS invalid token: it has expired\r\n";
    assert_eq!(
        world.request(&mut late, &format!("AUTH {short}\r\n")),
        error
    );
}

#[test]
fn a_revoked_token_ends_its_connections() {
    let mut world = world();
    let (first, second) = (token(&world, "1", "all", 60), token(&world, "2", "all", 60));
    let (mut admin, mut revoked, mut other) = (world.client(), world.client(), world.client());
    world.request(&mut revoked, &format!("AUTH {first}\r\n"));
    world.request(&mut other, &format!("AUTH {second}\r\n"));
    assert_eq!(
        world.request(&mut admin, "ACL SETUSER app revoke:1\r\n"),
        "+OK\r\n"
    );
    assert!(is_closed(&mut revoked));
    assert_eq!(
        world.request(&mut other, "GET app:1\r\n"),
        "$5\r\nvalue\r\n"
    );
    let error = "-WRONGPASS invalid token: it is revoked\r\n";
    assert_eq!(
        world.request(&mut other, &format!("AUTH {first}\r\n")),
        error
    );
}

#[test]
fn without_token_keys_a_token_is_a_password() {
    let mut world = World::new();
    let token = token(&world, "1", "all", 60);
    let mut client = world.client();
    let change = format!("ACL SETUSER app on >{token}\r\n");
    assert_eq!(world.request(&mut client, &change), "+OK\r\n");
    assert_eq!(
        world.request(&mut client, &format!("AUTH app {token}\r\n")),
        "+OK\r\n"
    );
}
