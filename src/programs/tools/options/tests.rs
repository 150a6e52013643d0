//! Tests of the command lines.

use super::*;

fn parsed(tool: Tool, line: &str, variables: &[(&str, &str)]) -> Result<Parsed, String> {
    let args: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
    parse(tool, &args, |name| {
        let found = variables.iter().find(|(known, _)| *known == name)?;
        Some(found.1.to_owned())
    })
}

fn options(tool: Tool, line: &str, variables: &[(&str, &str)]) -> Options {
    match parsed(tool, line, variables) {
        Ok(Parsed::Run(options)) => *options,
        other => panic!("{line}: {other:?}"),
    }
}

#[test]
fn arguments_override_the_environment() {
    let variables = [("MARLINE_HOST", "db"), ("MARLINE_PORT", "9000")];
    let both = options(Tool::Cli, "", &variables);
    assert_eq!(both.to_string(), "db:9000");
    let given = options(Tool::Cli, "-h ::1 -p 7000", &variables);
    assert_eq!(given.to_string(), "[::1]:7000");
    let several = options(Tool::Cli, "-h a:1,b,[::1]:2 --wait 3", &variables);
    assert_eq!(several.to_string(), "a:1,b:9000,[::1]:2");
    assert_eq!(several.wait, Some(Duration::from_secs(3)));
    let neither = options(Tool::Cli, "", &[("MARLINE_HOST", "")]);
    assert_eq!(neither.to_string(), "127.0.0.1:8001");
}

#[test]
fn the_user_of_the_environment_needs_a_password_and_yields_to_arguments() {
    let variables = [("MARLINE_USER", "app"), ("MARLINE_PASSWORD_FILE", "file")];
    for (line, user) in [
        ("", Some("app")),
        ("--user admin", Some("admin")),
        ("-u redis://db:1", Some("app")),
        ("-u redis://admin:secret@db:1", Some("admin")),
        ("-u redis://:secret@db:1", None),
    ] {
        assert_eq!(
            options(Tool::Cli, line, &variables).user.as_deref(),
            user,
            "{line}"
        );
    }
    assert_eq!(options(Tool::Cli, "", &variables[..1]).user, None);
}

#[test]
fn a_command_begins_at_the_first_word_that_is_no_option() {
    let Mode::Once(once) = options(Tool::Cli, "-p 1 incrby k -5 --json", &[]).mode else {
        panic!("one command");
    };
    assert_eq!(
        once.args,
        ["incrby", "k", "-5", "--json"].map(str::as_bytes)
    );
    assert_eq!((once.times, once.stdin_last), (Some(1), false));
    let Mode::Once(once) = options(Tool::Cli, "-r -1 -i 0.5 -x set k", &[]).mode else {
        panic!("one command");
    };
    assert_eq!(
        (once.args, once.times),
        (vec![b"set".to_vec(), b"k".to_vec()], None)
    );
    assert!(once.stdin_last);
    assert_eq!(once.interval, Duration::from_millis(500));
}

#[test]
fn import_takes_the_address_of_a_running_server() {
    for (line, address, user, password) in [
        ("redis://a", "a:6379", None, None),
        ("rediss://[::1]:7/", "[::1]:7", None, None),
        ("redis://:p%40%3a:@a:1", "a:1", None, Some("p@::")),
        (
            "valkey://me:s/@b@[::1]",
            "[::1]:6379",
            Some("me"),
            Some("s/@b"),
        ),
    ] {
        let Mode::Migrate(found, _) = options(Tool::Import, line, &[]).mode else {
            panic!("{line}");
        };
        assert_eq!(found.source.to_string(), address, "{line}");
        assert_eq!(found.source.user.as_deref(), user, "{line}");
        assert_eq!(
            found.source.password.as_deref(),
            password.map(str::as_bytes),
            "{line}"
        );
        assert_eq!(
            found.source.tls.is_some(),
            line.starts_with("rediss"),
            "{line}"
        );
    }
}

#[test]
fn invalid_sources_of_an_import_are_rejected() {
    for line in [
        "--follow a",
        "--follow --no-overwrite redis://a",
        "--incomplete redis://a",
        "--source-password-file f redis://:secret@a",
        "redis://a/1",
        "redis://",
        "redis://me@a",
        "redis://:%@a",
    ] {
        assert!(parsed(Tool::Import, line, &[]).is_err(), "{line}");
    }
}

#[test]
fn backup_takes_the_address_of_a_node() {
    for (line, address) in [
        ("f", "127.0.0.1:9000"),
        ("-h db f", "db:9000"),
        ("db:7 f", "db:7"),
        ("[::1]:7 f", "[::1]:7"),
    ] {
        let options = options(Tool::Backup, line, &[("MARLINE_PORT", "9000")]);
        assert_eq!(options.to_string(), address, "{line}");
    }
}

#[test]
fn cluster_prints_one_report_unless_there_is_an_interval() {
    let once = options(Tool::Cli, "--cluster -p 7 --json", &[]);
    let (json, interval) = (true, None);
    assert!(
        matches!(once.mode, Mode::Cluster(shown) if shown == Cluster { json, interval, wait: None })
    );
    assert!(!once.json, "the connections use RESP");
    let repeated = options(Tool::Cli, "--cluster -i 2", &[]);
    let (json, interval) = (false, Some(Duration::from_secs(2)));
    assert!(
        matches!(repeated.mode, Mode::Cluster(shown) if shown == Cluster { json, interval, wait: None })
    );
}

#[test]
fn leave_waits_until_the_end_unless_there_is_a_limit() {
    for (line, node, wait) in [
        ("", "127.0.0.1:9000", None),
        ("db:7 --wait 1.5", "db:7", Some(1500)),
        ("-h db --wait 60", "db:9000", Some(60_000)),
    ] {
        let options = options(Tool::Leave, line, &[("MARLINE_PORT", "9000")]);
        assert_eq!(options.to_string(), node, "{line}");
        let limit = wait.map(Duration::from_millis);
        assert!(matches!(options.mode, Mode::Leave(wait) if wait == limit));
    }
}

#[test]
fn invalid_command_lines_are_rejected() {
    let cli = [
        "-p 0",
        "-p 65536",
        "-p x",
        "-x",
        "-r 0 ping",
        "-r 3",
        "-i x ping",
        "--timeout -1 ping",
        "--pipe ping",
        "--pipe --json",
        "--cluster ping",
        "--cluster --pipe",
        "--cluster -r 3",
        "--cluster --json --no-raw",
        "--raw --no-raw ping",
        "--json --no-raw ping",
        "--user me ping",
        "--pass secret",
        "-a secret ping",
        "auth secret",
        "acl setuser app on >secret",
        "hello 3 auth app secret",
        "--wait soon ping",
        "-h a:1,b:x ping",
        "-h a, ping",
        "-h",
    ];
    let import = [
        "",
        "a b",
        "a b c",
        "-p 1 a:1 b",
        "-p 0 a",
        "--json a",
        "--user me a",
    ];
    let backup = [
        "",
        "a b c",
        "db f",
        ":1 f",
        "db:0 f",
        "::1:7 f",
        "-p 1 db:1 f",
        "--pipe f",
    ];
    let doctor = ["a:1 b:2", "a", "-p 1 a:1", "--json"];
    let leave = ["-h a,b", "a:1 b:2", "a", "-p 1 a:1", "--wait 0", "--json"];
    for (tool, lines) in [
        (Tool::Cli, &cli[..]),
        (Tool::Import, &import),
        (Tool::Backup, &backup),
        (Tool::Leave, &leave),
        (Tool::Doctor, &doctor),
    ] {
        for line in lines {
            assert!(parsed(tool, line, &[]).is_err(), "{tool} {line}");
        }
    }
    assert!(parsed(Tool::Cli, "ping", &[("MARLINE_PORT", "x")]).is_err());
    let help = parsed(Tool::Cli, "--help", &[]);
    assert!(matches!(help, Ok(Parsed::Help(text)) if text.contains("Exit")));
}

#[test]
fn a_url_sets_node_user_database_and_tls_of_the_cli() {
    let found = options(Tool::Cli, "-u rediss://me:s%3A@db:7/3 ping", &[]);
    assert_eq!((found.to_string(), found.db), ("db:7".to_owned(), 3));
    assert_eq!(
        (found.user.as_deref(), found.password.as_deref()),
        (Some("me"), Some(&b"s:"[..]))
    );
    assert_eq!(found.tls, Some(None));
    assert_eq!(options(Tool::Cli, "-n 2 -u redis://db/3", &[]).db, 2);
    for line in [
        "-n 16",
        "-n x",
        "-n 1 --cluster",
        "-u db:7",
        "-u redis://db/x",
        "-u redis://db -p 1",
        "-u redis://me@db",
        "-u redis://:s@db --askpass",
        "--scan ping",
        "--scan --json",
        "--scan --count 0",
        "--pattern a",
    ] {
        assert!(parsed(Tool::Cli, line, &[]).is_err(), "{line}");
    }
}

#[test]
fn export_reads_a_node_or_a_file_and_rejects_options_without_effect() {
    for (line, node, is_stored) in [
        ("f", "127.0.0.1:8001", false),
        ("db:7 f", "db:7", false),
        ("./db:7 f", "127.0.0.1:8001", true),
    ] {
        let found = options(Tool::Export, line, &[]);
        assert_eq!(found.to_string(), node, "{line}");
        assert!(
            matches!(found.mode, Mode::Export(export, _) if export.stored.is_some() == is_stored),
            "{line}"
        );
    }
    for line in [
        "",
        "--follow f",
        "--verify f",
        "--format other f",
        "--format valkey redis://a",
        "--follow backup redis://a",
        "-p 1 backup f",
        "--incomplete f",
        "--encryption-keys k redis://a",
        "redis://a f",
        "redis://a/1",
    ] {
        assert!(parsed(Tool::Export, line, &[]).is_err(), "{line}");
    }
}
