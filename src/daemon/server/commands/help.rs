//! HELP, for people at telnet and netcat, from the command table.

use crate::command::id::CommandId;
use crate::command::spec::{CommandSpec, Group};
use crate::command::{resolve, table};
use crate::node::context::Observer;
use crate::wire::reply::Reply;
use crate::wire::request::Args;

/// The first lines of HELP.
const INTRODUCTION: [&str; 7] = [
    "Marline: type a command and its arguments, separated by blanks; quote arguments that contain blanks.",
    "  SET greeting \"hello world\" -- stores a value",
    "  GET greeting -- returns it",
    "  DEL greeting -- deletes it",
    "  REPL STATUS -- shows the leader and the state of replication",
    "  REPL TAIL -- prints every write as this node applies it",
    "HELP <command> describes a command, as in HELP SET. HELP @<group> lists a group, as in HELP @json:",
];
/// The subcommands that people type, which are listed first. Programs send the other ones of REPL.
const TYPED_FIRST: [CommandId; 4] = [
    CommandId::ReplStatus,
    CommandId::ReplTail,
    CommandId::ReplDigest,
    CommandId::ReplHelp,
];
/// Other names of groups, as `TYPE` and ACL categories have them.
const GROUP_ALIASES: [(&str, &str); 2] = [("zset", "sorted_set"), ("keyspace", "generic")];
/// Bytes of a topic that are compared, and repeated in an error.
const TOPIC_BYTES_MAX: usize = 64;

/// HELP [command [subcommand] | [@]group]. Without `@`, a command takes precedence over a group with its name.
pub fn help(_: &Observer<'_, '_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let Some(topic) = args.get(1) else {
        return reply.lines(&overview());
    };
    if let Some(spec) = table::find(topic) {
        let subcommand = args.get(2).and_then(|sub| table::find_sub(spec, sub));
        let mut lines = command_lines(subcommand.unwrap_or(spec));
        // The subcommands of PUBSUB, for example, could be mistaken for the whole group.
        if subcommand.is_none() && spec.is_container() && Group::topics().any(|it| it == spec.name)
        {
            lines.push(format!("HELP @{} lists the whole group.", spec.name));
        }
        return reply.lines(&lines);
    }
    let name = String::from_utf8_lossy(&topic[..topic.len().min(TOPIC_BYTES_MAX)]);
    let lower = name.to_ascii_lowercase();
    if let Some(group) = find_group(lower.strip_prefix('@').unwrap_or(&lower)) {
        return reply.lines(&group_lines(group));
    }
    if let Some(group) = lower.strip_prefix('@') {
        return reply.error(&format!(
            "ERR no such group '@{group}'; HELP lists the groups"
        ));
    }
    let hint = resolve::suggestion(topic);
    let hint = hint.unwrap_or_else(|| "- HELP lists all commands".to_owned());
    reply.error(&format!("ERR no such command '{name}' {hint}"));
}

/// The group with a name in lower case, in the singular or plural, or with this prefix of its commands, such as `ft`.
fn find_group(name: &str) -> Option<&'static str> {
    let stem = |name: &str| {
        let letters = name.replace(['_', '-', ' '], "");
        let singular = letters.strip_suffix("es").or(letters.strip_suffix('s'));
        singular.unwrap_or(&letters).to_owned()
    };
    let mut names = Group::topics().map(|it| (it, it)).chain(GROUP_ALIASES);
    let named = names.find(|(it, _)| stem(it) == stem(name));
    named.map(|(_, group)| group).or_else(|| {
        let has_prefix =
            |spec: &&CommandSpec| spec.name.split_once('.').is_some_and(|it| it.0 == name);
        // FT.CONFIG has the prefix of a module, but belongs to the server.
        let mut of_modules = table::commands().filter(|it| it.group == Group::Module);
        of_modules.find(has_prefix).map(table::topic_of)
    })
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
    let mut lines = Vec::from(INTRODUCTION.map(str::to_owned));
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
        true => listed_subcommands(spec).map(summary_line).collect(),
        false => vec![summary_line(spec)],
    });
    lines.collect()
}

/// The subcommands of a container, in the order of the help.
fn listed_subcommands(container: &CommandSpec) -> impl Iterator<Item = &'static CommandSpec> {
    let typed = TYPED_FIRST.into_iter();
    let typed = typed.filter_map(move |id| table::subcommands(container).find(|it| it.id == id));
    typed.chain(table::subcommands(container).filter(|it| !TYPED_FIRST.contains(&it.id)))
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
    let subcommands = listed_subcommands(spec);
    lines.extend(subcommands.map(|sub| format!("  {}", summary_line(sub))));
    if lines.len() == 1 {
        let (group, since) = (table::topic_of(spec), spec.since);
        lines.push(format!("  group @{group}, since {since}"));
    }
    lines
}
