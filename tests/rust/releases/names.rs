//! The tools, flags, options, variables, commands, reply fields, routes and metrics of every release still exist,
//! unless `CHANGELOG.md` has their removal.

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

/// The names that `CHANGELOG.md` replaces by others.
const REMOVED: [&str; 13] = [
    "seal-keys",
    "pass-file",
    "unsealed",
    "marline_commands_passed_on",
    "marline_early_writes_lost",
    "marline_saved_bytes_last",
    "marline_saved_keys_last",
    "marline_saved_ms_last",
    "marline_saving_shards",
    "marline_turn_us_last",
    "marline_turn_us_max",
    "marline_turns",
    "marline_writes_under_way",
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
        let missing: Vec<&str> = (names.lines())
            .filter(|line| !REMOVED.iter().any(|name| line.contains(name)) && !exists(line))
            .collect();
        assert!(missing.is_empty(), "{missing:#?}");
    }
}

#[test]
fn a_removed_name_of_the_keyring_starts_no_unencrypted_node() {
    let sandbox = Sandbox::of("4606e55");
    sandbox.write("conf", b"seal-keys keyring\n");
    for (source, code, name) in [
        ("--seal-keys=keyring", 2, "seal-keys"),
        ("--config conf", 78, "seal-keys"),
        ("MARLINE_SEAL_KEYS=keyring", 78, "MARLINE_SEAL_KEYS"),
    ] {
        sandbox.run(&format!("--data new --check-config {source}"), code, name);
    }
}
