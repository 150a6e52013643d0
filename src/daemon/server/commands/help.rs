//! HELP, for people at telnet and netcat, from the command table.

use crate::command::spec::{CommandSpec, Group};
use crate::command::{resolve, table};
use crate::node::context::Observer;
use crate::wire::reply::Reply;
use crate::wire::request::Args;

/// HELP [command [subcommand] | @group].
pub fn help(_: &Observer<'_, '_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let Some(topic) = args.get(1) else {
        return reply.lines(&overview());
    };
    if let Some(group) = topic.strip_prefix(b"@") {
        let group = String::from_utf8_lossy(group).to_ascii_lowercase();
        let known = Group::topics().find(|known| *known == group);
        return match known {
            Some(group) => reply.lines(&group_lines(group)),
            None => reply.error(&format!(
                "ERR no such group '@{group}'; HELP lists the groups"
            )),
        };
    }
    let Some(spec) = table::find(topic) else {
        let hint = resolve::suggestion(topic);
        let hint = hint.unwrap_or_else(|| "- HELP lists all commands".to_owned());
        let name = String::from_utf8_lossy(&topic[..topic.len().min(64)]);
        return reply.error(&format!("ERR no such command '{name}' {hint}"));
    };
    let subcommand = args.get(2).and_then(|sub| table::find_sub(spec, sub));
    reply.lines(&command_lines(subcommand.unwrap_or(spec)));
}

/// `container HELP`: its subcommands.
pub fn subcommands(_: &Observer<'_, '_>, args: Args<'_>, reply: &mut Reply<'_>) {
    if let Some(container) = table::find(args.at(0)) {
        reply.lines(&command_lines(container));
    }
}

fn overview() -> Vec<String> {
    let commands = Group::topics().map(|group| {
        let in_group = table::commands().filter(|spec| table::topic_of(spec) == group);
        let names: Vec<String> = in_group.map(CommandSpec::typed_name).collect();
        format!("  @{group}: {}", names.join(" "))
    });
    let mut lines = vec![
        "Marline: type a command and its arguments, separated by blanks; quote arguments that contain blanks.".to_owned(),
        "HELP <command> describes a command, HELP @<group> lists a group:".to_owned(),
    ];
    lines.extend(commands);
    lines.push(
        "HELLO LINE switches to plain replies of one line, HELLO JSON to JSON; QUIT ends."
            .to_owned(),
    );
    lines
}

fn group_lines(group: &str) -> Vec<String> {
    let commands = table::commands().filter(|spec| table::topic_of(spec) == group);
    let lines = commands.flat_map(|spec| match spec.is_container() {
        true => table::subcommands(spec).map(summary_line).collect(),
        false => vec![summary_line(spec)],
    });
    lines.collect()
}

fn summary_line(spec: &CommandSpec) -> String {
    let name = spec.typed_name();
    match spec.syntax {
        "" => format!("{name} -- {}", spec.summary),
        syntax => format!("{name} {syntax} -- {}", spec.summary),
    }
}

fn command_lines(spec: &'static CommandSpec) -> Vec<String> {
    let mut lines = vec![summary_line(spec)];
    let subcommands = table::subcommands(spec);
    lines.extend(subcommands.map(|sub| format!("  {}", summary_line(sub))));
    if lines.len() == 1 {
        let (group, since) = (table::topic_of(spec), spec.since);
        lines.push(format!("  group @{group}, since {since}"));
    }
    lines
}
