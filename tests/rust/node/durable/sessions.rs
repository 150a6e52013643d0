//! Replies and ordering while writes are being persisted.

use std::time::Duration;

use simulation::disk::Crash;

use super::script::line_client;
use super::world::{Client, Disks, World};

/// Long enough to process a command, too short for any disk call.
const MOMENT: Duration = Duration::from_micros(500);

/// Returns a node whose disk calls take up to a second, and `N` clients.
fn on_slow_disk<const N: usize>() -> (World, [Client; N]) {
    let mut world = World::on_slow_disk(&Disks::plain(), Duration::from_secs(1));
    world.run_for(Duration::from_secs(5));
    let clients = [(); N].map(|()| line_client(&mut world));
    (world, clients)
}

/// Sends `text` and returns the replies that arrive immediately.
fn send_briefly(world: &mut World, client: Client, text: &str) -> String {
    world.send(client, text);
    world.run_for(MOMENT);
    world.received(client)
}

#[test]
fn reads_do_not_wait_for_pending_writes_of_other_clients() {
    let (mut world, [writer, reader]) = on_slow_disk();
    world.request(writer, "SET key old");
    assert_eq!(send_briefly(&mut world, writer, "SET key new\n"), "");
    assert_eq!(send_briefly(&mut world, reader, "GET other\n"), "(nil)\n");
    assert_eq!(send_briefly(&mut world, reader, "GET key\n"), "old\n");
    assert_eq!(
        send_briefly(&mut world, reader, "MGET key other\n"),
        "*2 old (nil)\n"
    );
    assert_eq!(world.lines(writer, 1), "OK\n");
    assert_eq!(send_briefly(&mut world, reader, "GET key\n"), "new\n");
}

#[test]
fn pipelined_replies_come_in_order_and_reads_see_own_writes() {
    let (mut world, [client]) = on_slow_disk();
    let commands = "SET a 1\nGET a\nINCR a\nINCR b\nGET a\nNOSUCH\nGET a b\nPING\n\
                    MSET a x b y\nMGET a b\nDEL a c\nGET a\n";
    assert_eq!(send_briefly(&mut world, client, commands), "");
    let received = world.lines(client, 12);
    let lines: Vec<&str> = received.lines().collect();
    assert!(lines[5].starts_with("-ERR unknown command"), "{received}");
    assert!(lines[6].starts_with("-ERR wrong number"), "{received}");
    let others = [&lines[..5], &lines[7..]].concat();
    assert_eq!(
        others,
        [
            "OK", "1", "2", "1", "2", "PONG", "OK", "*2 x y", "1", "(nil)"
        ]
    );
}

#[test]
fn watch_follows_a_pending_write_to_its_key() {
    let (mut world, [writer, client]) = on_slow_disk();
    assert_eq!(send_briefly(&mut world, writer, "SET key theirs\n"), "");
    send_briefly(
        &mut world,
        client,
        "WATCH key\nGET key\nMULTI\nSET key mine\n",
    );
    assert_eq!(send_briefly(&mut world, client, "EXEC\n"), "");
    assert_eq!(world.lines(writer, 1), "OK\n");
    assert_eq!(world.lines(client, 5), "OK\ntheirs\nOK\nQUEUED\n*1 OK\n");
    assert_eq!(world.request(client, "GET key"), "mine");
}

#[test]
fn exec_succeeds_if_the_conflicting_write_came_after_it() {
    let (mut world, [writer, client]) = on_slow_disk();
    send_briefly(
        &mut world,
        client,
        "WATCH key\nMULTI\nSET key mine\nGET key\n",
    );
    assert_eq!(send_briefly(&mut world, client, "EXEC\n"), "");
    assert_eq!(send_briefly(&mut world, writer, "APPEND key +theirs\n"), "");
    assert_eq!(world.lines(client, 1), "*2 OK mine\n");
    assert_eq!(world.lines(writer, 1), "11\n");
}

#[test]
fn rename_runs_after_earlier_writes_and_before_later_ones() {
    let (mut world, [first, renamer, last, reader]) = on_slow_disk();
    assert_eq!(send_briefly(&mut world, first, "SET from 1\n"), "");
    assert_eq!(
        send_briefly(&mut world, renamer, "RENAME from to\nGET to\n"),
        ""
    );
    assert_eq!(send_briefly(&mut world, last, "SET from 2\nGET to\n"), "");
    assert_eq!(
        send_briefly(&mut world, reader, "MGET from to\n"),
        "*2 (nil) (nil)\n"
    );
    assert_eq!(world.lines(first, 1), "OK\n");
    assert_eq!(world.lines(renamer, 2), "OK\n1\n");
    assert_eq!(world.lines(last, 2), "OK\n1\n");
    assert_eq!(world.request(reader, "MGET from to"), "*2 2 1");
}

#[test]
fn opposite_renames_do_not_deadlock() {
    let (mut world, [writer, one, other]) = on_slow_disk();
    send_briefly(&mut world, writer, "MSET a 1 b 2\n");
    send_briefly(&mut world, one, "RENAME a b\nRENAME b c\n");
    send_briefly(&mut world, other, "RENAME b a\n");
    world.lines(writer, 1);
    assert_eq!(world.lines(one, 2), "OK\nOK\n");
    assert_eq!(world.lines(other, 1), "-ERR no such key\n");
    assert_eq!(world.request(writer, "MGET a b c"), "*3 (nil) (nil) 1");
}

#[test]
fn flushall_removes_all_earlier_writes_and_no_later_ones() {
    let (mut world, [writer, flusher, last]) = on_slow_disk();
    send_briefly(&mut world, writer, "MSET a 1 b 1 c 1 d 1\n");
    send_briefly(&mut world, writer, "SET e 1\n");
    send_briefly(&mut world, flusher, "FLUSHALL\nDBSIZE\nGET a\n");
    send_briefly(&mut world, last, "SET f 1\nRENAME f g\n");
    assert_eq!(world.lines(writer, 2), "OK\nOK\n");
    let received = world.lines(flusher, 3);
    assert!(
        received.starts_with("OK\n") && received.ends_with("\n(nil)\n"),
        "{received}"
    );
    assert_eq!(world.lines(last, 2), "OK\nOK\n");
    assert_eq!(world.request(writer, "KEYS *"), "*1 g");
}

#[test]
fn disconnected_clients_release_their_locks() {
    let (mut world, [gone, waiting, other]) = on_slow_disk();
    send_briefly(&mut world, gone, "SET key 1\n");
    send_briefly(&mut world, waiting, "RENAME key to\n");
    send_briefly(&mut world, other, "SET key 2\n");
    world.close(gone);
    world.close(waiting);
    assert_eq!(world.lines(other, 1), "OK\n");
    world.run_for(Duration::from_secs(5));
    assert_eq!(world.request(other, "GET key"), "2");
    world.send(other, "CLIENT LIST\n");
    let clients = world.lines(other, 3);
    assert_eq!(clients.matches("id=").count(), 1, "{clients}");
}

#[test]
fn a_half_closed_client_gets_all_replies() {
    for waits in [false, true] {
        let (mut world, [first, client]) = on_slow_disk();
        if waits {
            send_briefly(&mut world, first, "SET key 1\n");
        }
        let commands = "SET key 2\nRENAME key to\nMULTI\nGET to\nINCR to\nEXEC\nGET to\n";
        world.send(client, commands);
        world.finish(client);
        assert_eq!(
            world.lines(client, 7),
            "OK\nOK\nOK\nQUEUED\nQUEUED\n*2 2 3\n3\n"
        );
        world.run_until(|world| world.is_closed(client));
    }
}

#[test]
fn client_reply_off_and_skip_suppress_replies() {
    let (mut world, [writer, client]) = on_slow_disk();
    let off = "CLIENT REPLY OFF\nSET a 1\nGET a\nMULTI\nINCR a\nEXEC\nRENAME a b\nCLIENT REPLY ON\nGET b\n";
    world.send(client, off);
    assert_eq!(world.lines(client, 2), "OK\n2\n");
    world.send(client, "CLIENT REPLY SKIP\nSET a 1\nGET a\n");
    assert_eq!(world.lines(client, 1), "1\n");
    send_briefly(&mut world, writer, "SET key 1\n");
    world.send(client, "CLIENT REPLY SKIP\nRENAME key to\nGET to\n");
    assert_eq!(world.lines(client, 1), "1\n");
}

#[test]
fn exec_replies_with_one_line_in_line_formats() {
    for (format, expected) in [
        ("LINE", "*5 OK 1 (nil) 2 *2 1 2"),
        ("JSON", r#"["OK","1",null,2,["1","2"]]"#),
    ] {
        let (mut world, [client]) = on_slow_disk();
        world.request(client, &format!("HELLO {format}"));
        world.send(
            client,
            "MULTI\nMSET a 1 b 1\nGET a\nGET c\nINCR b\nMGET a b\nEXEC\nGET b\n",
        );
        let received = world.lines(client, 8);
        let lines: Vec<&str> = received.lines().collect();
        assert_eq!(lines[6], expected, "{received}");
    }
}

#[test]
fn writes_of_a_disconnected_client_are_kept() {
    let disks = Disks::plain();
    let mut world = World::on_slow_disk(&disks, Duration::from_secs(1));
    let client = line_client(&mut world);
    send_briefly(
        &mut world,
        client,
        "MULTI\nSET a 1\nGET a\nSET b 1\nEXEC\nSET c 1\n",
    );
    world.close(client);
    world.run_for(Duration::from_secs(5));
    let mut restarted = World::start(&disks.crashed(Crash::LoseAll));
    let client = line_client(&mut restarted);
    assert_eq!(restarted.request(client, "MGET a b c"), "*3 1 1 1");
}

#[test]
fn exec_waits_for_writes_to_watched_keys_only() {
    let disks = Disks::plain();
    let mut world = World::on_slow_disk(&disks, Duration::from_millis(10));
    let [watcher, writer] = [(); 2].map(|()| line_client(&mut world));
    world.send(watcher, "WATCH {w}a\nMULTI\nINCR busy\n");
    world.lines(watcher, 3);
    let busy = [(); 8].map(|()| line_client(&mut world));
    for client in busy {
        world.send(client, "INCR busy\n");
        world.run_for(Duration::from_micros(700));
    }
    // Another key in the slot of the watched one.
    world.send(writer, "SET {w}b 1\n");
    world.send(watcher, "EXEC\n");
    let mut received = String::new();
    for _ in 0..300 {
        world.run_for(Duration::from_micros(300));
        for client in busy {
            if !world.received(client).is_empty() {
                world.send(client, "INCR busy\n");
            }
        }
        received.push_str(&world.received(watcher));
    }
    assert!(received.starts_with("*1 "), "{received}");
}
