//! COMMAND: the command table, as programs read it.

use crate::command::glob::Glob;
use crate::command::parse::{self, SYNTAX};
use crate::command::rows::ROWS;
use crate::command::spec::{CommandSpec, Group, Keys};
use crate::command::{key_access, resolve, table};
use crate::node::context::Observer;
use crate::wire::reply::Reply;
use crate::wire::request::Args;

use super::{key_specifications, modules};

/// COMMAND.
pub fn all(reply: &mut Reply<'_>) {
    reply.array(table::commands().count());
    table::commands().for_each(|spec| write_spec(reply, spec));
}

/// COMMAND COUNT.
pub fn count(_: &Observer<'_, '_>, _: Args<'_>, reply: &mut Reply<'_>) {
    reply.count(table::commands().count());
}

/// COMMAND INFO [name ...].
pub fn info(_: &Observer<'_, '_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let names = args.skip(2);
    if names.is_empty() {
        return all(reply);
    }
    reply.array(names.len());
    for name in names.iter() {
        match table::find(name) {
            Some(spec) => write_spec(reply, spec),
            None => reply.nil_array(),
        }
    }
}

fn write_spec(reply: &mut Reply<'_>, spec: &'static CommandSpec) {
    reply.array(10);
    reply.bulk(spec.name.as_bytes());
    reply.int(spec.arity.into());
    let flags: Vec<&str> = spec.flag_names().collect();
    reply.set(flags.len());
    flags.into_iter().for_each(|flag| reply.simple(flag));
    let keys = spec.routing_arguments();
    let step = if keys.first == 0 { 0 } else { keys.step };
    for position in [keys.first, keys.last, step] {
        reply.int(position.into());
    }
    let categories = spec.categories();
    reply.set(categories.len());
    categories
        .into_iter()
        .for_each(|category| reply.simple(category));
    reply.set(spec.tips.len());
    for tip in spec.tips {
        reply.bulk(tip.name().as_bytes());
    }
    key_specifications::write(spec, reply);
    let subcommands: Vec<&'static CommandSpec> = table::subcommands(spec).collect();
    reply.array(subcommands.len());
    subcommands
        .into_iter()
        .for_each(|sub| write_spec(reply, sub));
}

/// COMMAND DOCS [name ...].
pub fn write_all_docs(_: &Observer<'_, '_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let names = args.skip(2);
    let specs: Vec<&'static CommandSpec> = match names.is_empty() {
        true => table::commands().collect(),
        false => names.iter().filter_map(table::find).collect(),
    };
    reply.map(specs.len());
    specs.into_iter().for_each(|spec| write_docs(reply, spec));
}

fn write_docs(reply: &mut Reply<'_>, spec: &'static CommandSpec) {
    let subcommands: Vec<&'static CommandSpec> = table::subcommands(spec).collect();
    let group = table::group_of(spec).documented_name();
    reply.bulk(spec.name.as_bytes());
    reply.map(4 + usize::from(!spec.syntax.is_empty()) + usize::from(!subcommands.is_empty()));
    put_fields(
        reply,
        &[
            ("summary", spec.summary.trim_end_matches('.')),
            ("since", spec.since),
            ("group", group),
            ("complexity", spec.complexity),
        ],
    );
    if !spec.syntax.is_empty() {
        // Clients only display the arguments: the whole syntax is one of them.
        reply.bulk(b"arguments");
        reply.array(1);
        reply.map(3);
        put_fields(
            reply,
            &[
                ("name", spec.syntax),
                ("type", "string"),
                ("display_text", spec.syntax),
            ],
        );
    }
    if !subcommands.is_empty() {
        reply.bulk(b"subcommands");
        reply.map(subcommands.len());
        subcommands
            .into_iter()
            .for_each(|sub| write_docs(reply, sub));
    }
}

fn put_fields(reply: &mut Reply<'_>, fields: &[(&str, &str)]) {
    for (name, value) in fields {
        reply.bulk(name.as_bytes());
        reply.bulk(value.as_bytes());
    }
}

/// COMMAND GETKEYS and GETKEYSANDFLAGS command [argument ...].
pub fn get_keys(_: &Observer<'_, '_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let with_flags = parse::is(args.at(1), "GETKEYSANDFLAGS");
    let args = args.skip(2);
    let Some(spec) = table::find(args.at(0)) else {
        return reply.error("ERR Invalid command specified");
    };
    let spec = resolve::subcommand(spec, args).unwrap_or(spec);
    if spec.keys == Keys::NONE {
        return reply.error("ERR The command has no key arguments");
    }
    if !spec.takes(args.len()) {
        return reply.error("ERR Invalid number of arguments specified for command");
    }
    let positions: Vec<usize> = spec.keys.positions(args).collect();
    if positions.is_empty() && spec.group != Group::Scripting {
        return reply.error("ERR Invalid arguments specified for command");
    }
    reply.array(positions.len());
    for (nth, at) in positions.into_iter().enumerate() {
        if !with_flags {
            reply.bulk(args.at(at));
            continue;
        }
        let flags = key_access::names(spec.key_access.of(nth, args));
        reply.array(2);
        reply.bulk(args.at(at));
        reply.set(flags.len());
        flags.iter().for_each(|flag| reply.simple(flag));
    }
}

/// COMMAND LIST [FILTERBY ACLCAT category | PATTERN pattern | MODULE name].
pub fn list(_: &Observer<'_, '_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let options = args.skip(2);
    let names: Vec<&str> = match (options.get(0), options.get(1), options.get(2)) {
        (None, ..) => ROWS.iter().map(|spec| spec.name).collect(),
        (Some(filter), Some(kind), Some(value))
            if parse::is(filter, "FILTERBY") && options.len() == 3 =>
        {
            let is_in_category = |spec: &CommandSpec| {
                let mut categories = spec.categories().into_iter();
                categories.any(|category| parse::is(value, &category[1..]))
            };
            let is_in_module = |spec: &CommandSpec| {
                modules::name_of(spec).is_some_and(|it| it.as_bytes().eq_ignore_ascii_case(value))
            };
            let glob = Glob::ignoring_case(value);
            let matches = |spec: &CommandSpec| glob.matches(spec.name.as_bytes());
            let is_wanted: &dyn Fn(&CommandSpec) -> bool = match () {
                () if parse::is(kind, "ACLCAT") => &is_in_category,
                () if parse::is(kind, "PATTERN") => &matches,
                () if parse::is(kind, "MODULE") => &is_in_module,
                () => return reply.error_bytes(&SYNTAX.text),
            };
            ROWS.iter()
                .filter(|spec| is_wanted(spec))
                .map(|spec| spec.name)
                .collect()
        }
        _ => return reply.error_bytes(&SYNTAX.text),
    };
    reply.array(names.len());
    names
        .into_iter()
        .for_each(|name| reply.bulk(name.as_bytes()));
}
