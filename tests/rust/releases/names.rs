//! The tools, flags, options, variables, commands, reply fields, routes and metrics of every release still exist.

use marline::config::values::{Origin, Values};

use super::sandbox::{RELEASES, Sandbox};

/// Commands that only nodes of 4606e55 sent to each other.
const PEER_COMMANDS: [&str; 6] = [
    "repl|done",
    "repl|found",
    "repl|fwd",
    "repl|msg",
    "repl|snap",
    "repl|undo",
];

/// Whether a file and a variable can set the option.
fn is_configurable(name: &str) -> bool {
    let variable = format!("MARLINE_{}", name.to_uppercase().replace('-', "_"));
    let expected = Origin::Environment(variable.clone());
    let accepts = |value: &str| {
        let mut values = Values::default();
        let variables = [(variable.clone(), value.to_owned())];
        values
            .set_from_file("file", &format!("{name} {value}"))
            .is_ok()
            && values
                .set_from_environment(&variables, |_| Err(String::new()))
                .is_ok()
            && values.iter().any(|(.., origin)| *origin == expected)
    };
    // The variable for a file with secrets must not be empty.
    accepts(Values::default().get(name)) || accepts("path")
}

#[test]
fn every_recorded_name_exists() {
    for sandbox in RELEASES.map(Sandbox::of) {
        let node = sandbox.node("--data new --encryption-keys keyring");
        let members = sandbox.cluster("");
        let names = sandbox.recorded("names.txt");
        let (commands, metrics) = (node.call("COMMAND LIST"), node.http("GET /metrics"));
        let exists = |line: &str| match line.split_once(' ').unwrap() {
            ("tool", tool) => sandbox
                .output(&format!("{tool} --help"))
                .1
                .contains("Usage:"),
            // The parser reports the first flag that it does not know.
            ("flag", flag) => sandbox
                .output(&format!("{flag} --last"))
                .1
                .contains("Unrecognized option: 'last'"),
            ("option", name) => {
                let is_fixed = !names.contains(&format!("flag node --{name}="));
                node.call(&format!("CONFIG GET {name}")).contains(name)
                    && (is_fixed || is_configurable(name))
            }
            ("command", name) => {
                commands.contains(&format!("\n{name}\r")) || PEER_COMMANDS.contains(&name)
            }
            ("field", rest) => {
                let (name, command) = rest.split_once(' ').unwrap();
                let node = if command.starts_with("CLUSTER") {
                    &members[0]
                } else {
                    &node
                };
                node.call(command)
                    .split(['\r', '\n', ' ', ':', '='])
                    .any(|word| word == name)
            }
            ("route", route) => {
                let node = &members[0];
                node.call("SET k v");
                let response = node.http(&route.replace("{key}", "k"));
                // A request that needs a body is bad without one.
                response.starts_with("HTTP/1.1 2")
                    || route.starts_with("POST") && response.starts_with("HTTP/1.1 400")
            }
            ("metric", name) => metrics.contains(&format!("# TYPE {name} ")),
            _ => false,
        };
        let missing: Vec<&str> = names.lines().filter(|line| !exists(line)).collect();
        assert!(
            missing.is_empty(),
            "see src/base/config/renamed.rs: {missing:#?}"
        );
    }
}

#[test]
fn seal_keys_encrypts_a_new_node_from_every_source() {
    let sandbox = Sandbox::of("4606e55");
    sandbox.write("conf", b"seal-keys keyring\n");
    sandbox.write("name", b"keyring\n");
    let sources = [
        "--seal-keys=keyring",
        "--config conf",
        "MARLINE_SEAL_KEYS=keyring",
        "MARLINE_SEAL_KEYS_FILE=name",
        "MARLINE_SEAL_KEYS=keyring MARLINE_ENCRYPTION_KEYS=",
        "MARLINE_SEAL_KEYS=other MARLINE_ENCRYPTION_KEYS=keyring",
    ];
    for (number, source) in sources.iter().enumerate() {
        let node = sandbox.node(&format!("--data new-{number} {source}"));
        let replies = node.call("SET k v\nCONFIG GET seal-keys");
        assert_eq!(
            replies, "+OK\r\n*2\r\n$9\r\nseal-keys\r\n$7\r\nkeyring\r\n",
            "{source}"
        );
        drop(node);
        sandbox.run(&format!("check new-{number}"), 0, "were not decrypted");
    }
}

#[test]
fn old_flags_are_hidden_and_never_replaced_in_data() {
    let sandbox = Sandbox::of("1480b58");
    let node = sandbox.node("--data single");
    let cli = format!("cli -h {}", node.address);
    sandbox.write("password", b"golden\n");
    sandbox.run(&format!("{cli} set --pass-file --seal-keys"), 0, "OK");
    sandbox.run(
        &format!("{cli} --user app --pass-file password get --pass-file"),
        0,
        "--seal-keys",
    );
    sandbox.run(
        "check single --pass-file password",
        2,
        "Unrecognized option: 'pass-file'",
    );
    for text in [
        sandbox.output("--help").1,
        sandbox.output("import --help").1,
        node.call("CONFIG GET *"),
    ] {
        assert!(!text.contains("seal-keys") && !text.contains("pass-file"));
    }
}
