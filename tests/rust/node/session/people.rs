//! What people meet who type commands: texts, hints, errors, and what the node reports about itself.

use std::time::Duration;

use marline::reactor::backend::Backend;

use super::World;

#[test]
fn a_person_gets_help_that_is_readable() {
    let mut world = World::new();
    let mut client = world.client();
    let greeting = world.request(&mut client, "HELLO LINE\r\n");
    assert!(
        greeting.starts_with("Marline 0.") && greeting.contains("HELP"),
        "{greeting}"
    );
    for (request, line) in [
        ("HELP", "  @transactions: MULTI EXEC DISCARD WATCH UNWATCH"),
        ("?", "  @transactions: MULTI EXEC DISCARD WATCH UNWATCH"),
        ("HELP GET", "GET key -- Returns the value of a key, or nil."),
        ("INFO", "role:master"),
        (
            "CLIENT HELP",
            "  CLIENT ID -- Returns the id of this connection.",
        ),
    ] {
        let text = world.request(&mut client, &format!("{request}\r\n"));
        assert!(text.starts_with('\n') && text.ends_with("\n\n"), "{text}");
        let lines: Vec<&str> = text[1..text.len() - 1].lines().collect();
        assert!(lines.contains(&line), "{request}: {text}");
        assert!(!lines.contains(&""), "{request}: {text}");
    }
    // MONITOR lines are not quoted.
    let mut other = world.client();
    world.request(&mut client, "MONITOR\r\n");
    world.request(&mut other, "SET a \"b c\"\r\n");
    let line = client.received();
    assert!(line.ends_with("] \"SET\" \"a\" \"b c\"\n"), "{line}");
    assert_eq!(world.request(&mut other, "exit\r\n"), "+OK\r\n");
}

#[test]
fn errors_explain_what_a_person_typed() {
    let mut world = World::new();
    let mut client = world.client();
    for (request, expected) in [
        (
            "SET greeting hello world",
            "syntax error - syntax: SET key value [NX|XX|IFEQ",
        ),
        (
            "SET greeting hello world",
            "; quote an argument that contains blanks",
        ),
        ("GET", "command - syntax: GET key\r\n"),
        (
            "CLIENT SETNAME a b",
            "command - syntax: CLIENT SETNAME connection-name;",
        ),
        ("CLIENT", "command - try CLIENT HELP"),
        (
            "BGSAVE x y",
            "syntax error - syntax: BGSAVE [SCHEDULE|CANCEL]",
        ),
        ("DELETE greeting", "- did you mean DEL?"),
        ("put a b", "- did you mean SET?"),
        ("POST a b", "unknown command 'POST'"),
        ("slaveof a", "- nodes replicate as a cluster"),
        ("HELP slaveof", "- nodes replicate as a cluster"),
        ("\x1b[31m\u{9b}a", "unknown command '\\x1b[31m\\xc2\\x9ba'"),
    ] {
        let reply = world.request(&mut client, &format!("{request}\r\n"));
        assert!(
            reply.starts_with("-ERR ") && reply.contains(expected),
            "{request}: {reply}"
        );
    }
    // After a pending write, the error arrives in its place.
    assert_eq!(
        world
            .request(
                &mut client,
                "SET a b\r\nINCRBY a\r\nGETEX a EX\r\nGET a\r\n"
            )
            .lines()
            .count(),
        5
    );
    // Programs compare errors with the text of Redis.
    let request = "*4\r\n$3\r\nSET\r\n$1\r\na\r\n$1\r\nb\r\n$1\r\nc\r\n";
    assert_eq!(world.request(&mut client, request), "-ERR syntax error\r\n");
    world.request(&mut client, "HELLO JSON\r\n");
    let reply = world.request(&mut client, request);
    assert!(
        reply.starts_with("{\"error\":\"ERR syntax error - syntax: SET key"),
        "{reply}"
    );
    assert!(reply.ends_with("\"}\n"), "{reply}");
}

#[test]
fn http_requests_close_a_connection_that_accepts_no_http() {
    let mut world = World::with(&[("http-on-main-port", "no")]);
    for request in [
        "POST / HTTP/1.1",
        "DELETE /a HTTP/1.1",
        "GET / HTTP/1.0",
        "PRI * HTTP/2.0",
        "Host: localhost",
    ] {
        let mut client = world.client();
        let reply = world.request(&mut client, &format!("{request}\r\nSET pwned 1\r\n"));
        assert_eq!(
            reply, "-ERR Protocol error: this port does not speak HTTP\r\n",
            "{request}"
        );
    }
    let mut client = world.client();
    assert_eq!(world.request(&mut client, "EXISTS pwned\r\n"), ":0\r\n");
}

#[test]
fn a_request_that_the_end_of_the_input_cuts_is_reported_and_not_executed() {
    const CUT: &str =
        "-ERR Protocol error: the last request does not end in a newline and was not executed\r\n";
    let mut world = World::new();
    for (input, expected) in [
        ("GET n", CUT),
        ("SET n 12345", CUT),
        ("SET n 1\nSET n 2", &format!("+OK\r\n{CUT}")),
        ("*1\r\n$4\r\nPI", ""),
        ("GET n\n", "$1\r\n1\r\n"),
        ("GET n\n \r", "$1\r\n1\r\n"),
        ("HELLO JSON\nINCR n\n# the end", "2\n"),
    ] {
        let mut client = world.client();
        world.send(&mut client, input.as_bytes());
        client.backend.shutdown_write(client.raw);
        world.run_for(Duration::from_millis(5));
        let received = client.received();
        assert!(received.ends_with(expected), "{input}: {received}");
    }
}

#[test]
fn a_command_that_returns_an_error_changes_nothing() {
    let mut world = World::new();
    let mut client = world.client();
    let long = "c".repeat(65_537);
    let state = "CLIENT GETNAME\r\nCONFIG GET maxclients\r\nPUBSUB NUMSUB a\r\nEXISTS k\r\nMULTI\r\nEXEC\r\n";
    let before = world.request(&mut client, state);
    for request in [
        "HELLO 3 SETNAME me NONSENSE",
        "HELLO 3 SETNAME me AUTH guest x",
        "CONFIG SET maxclients 7 nonsense 1",
        "CONFIG SET maxclients 7 port 1",
        &format!("*3\r\n$9\r\nSUBSCRIBE\r\n$1\r\na\r\n$65537\r\n{long}"),
        &format!("*3\r\n$5\r\nWATCH\r\n$1\r\nk\r\n$65537\r\n{long}"),
        "CLIENT PAUSE 100000 NONSENSE",
        "CLIENT REPLY NONSENSE",
        "CLIENT KILL TYPE normal SKIPME no NONSENSE 1",
        "MSET k 1 l",
        "SET k 1 NONSENSE",
    ] {
        let reply = world.request(&mut client, &format!("{request}\r\n"));
        assert!(
            reply.starts_with("-ERR") || reply.starts_with("-WRONGPASS"),
            "{request}: {reply}"
        );
        assert_eq!(world.request(&mut client, state), before, "{request}");
    }
}

#[test]
fn monitor_shows_the_commands_of_a_transaction_before_exec() {
    let mut world = World::new();
    let (mut monitor, mut client) = (world.client(), world.client());
    world.request(&mut monitor, "MONITOR\r\n");
    world.request(
        &mut client,
        "MULTI\r\nSET a 1\r\nCONFIG GET port\r\nGET a\r\nEXEC\r\nMULTI\r\nGET a\r\nEXEC\r\n\
         WATCH a\r\nSET a 2\r\nMULTI\r\nGET a\r\nEXEC\r\nMULTI\r\nGET a\r\nDISCARD\r\n",
    );
    let received = monitor.received();
    let commands = received
        .lines()
        .map(|line| line.split_once("] ").unwrap().1);
    // The list of redis-server 7.0.15.
    let expected = [
        r#""MULTI""#,
        r#""SET" "a" "1""#,
        r#""GET" "a""#,
        r#""EXEC""#,
        r#""MULTI""#,
        r#""GET" "a""#,
        r#""EXEC""#,
        r#""WATCH" "a""#,
        r#""SET" "a" "2""#,
        r#""MULTI""#,
        r#""EXEC""#,
        r#""MULTI""#,
        r#""DISCARD""#,
    ];
    assert_eq!(commands.collect::<Vec<_>>(), expected);
}

#[test]
fn introspection_answers_also_without_the_feature() {
    let mut world = World::new();
    let mut client = world.client();
    world.request(&mut client, "HELLO JSON\r\n");
    for (request, expected) in [
        (
            "MODULE LIST",
            concat!(
                r#"[{"name":"ReJSON","ver":80800,"path":"","args":[]},{"name":"bf","ver":80800,"path":"","args":[]},"#,
                r#"{"name":"search","ver":80800,"path":"","args":[]}]"#
            ),
        ),
        ("SCRIPT EXISTS a b", "[0,0]"),
        ("SCRIPT FLUSH ASYNC", r#""OK""#),
        ("CLIENT TRACKING off", r#""OK""#),
        (
            "CLIENT TRACKINGINFO",
            r#"{"flags":["off"],"redirect":-1,"prefixes":[]}"#,
        ),
        ("CLIENT GETREDIR", "-1"),
        ("CLIENT UNBLOCK 99 ERROR", "0"),
        (
            "COMMAND GETKEYSANDFLAGS RENAME a b",
            r#"[["a",["RW","access","delete"]],["b",["OW","update"]]]"#,
        ),
        (
            "COMMAND GETKEYSANDFLAGS SET a 1 EX 9",
            r#"[["a",["OW","update"]]]"#,
        ),
        (
            "COMMAND GETKEYSANDFLAGS SET a 1 EX 9 GET",
            r#"[["a",["RW","access","update"]]]"#,
        ),
        (
            "COMMAND GETKEYSANDFLAGS BITFIELD a GET u8 0",
            r#"[["a",["RO","access"]]]"#,
        ),
        (
            "COMMAND GETKEYSANDFLAGS MSET a 1 b 2",
            r#"[["a",["OW","update"]],["b",["OW","update"]]]"#,
        ),
    ] {
        assert_eq!(
            world.request(&mut client, &format!("{request}\r\n")),
            format!("{expected}\n"),
            "{request}"
        );
    }
    for (request, part) in [
        ("COMMAND INFO ttl", r#"["nondeterministic_output"]"#),
        (
            "COMMAND DOCS mget",
            r#""complexity":"O(N) where N is the number of keys""#,
        ),
        ("COMMAND LIST", r#""client|list""#),
        ("MEMORY STATS", r#""dataset.percentage":"#),
        ("ROLE", r#"["master","#),
    ] {
        let reply = world.request(&mut client, &format!("{request}\r\n"));
        assert!(reply.contains(part), "{request}: {reply}");
    }
}
