//! FUNCTION, FCALL: libraries of functions.

use crate::command::glob::Glob;
use crate::command::id::CommandId;
use crate::command::spec::flag;
use crate::command::{parse, table};
use crate::exec::admit;
use crate::features::eviction;
use crate::node::context::{Context, Flow, Observer};
use crate::node::peers::{ScriptKind, frames};
use crate::script::library::flag_names;
use crate::server::catalog;
use crate::wire::rdb::write::libraries_payload;
use crate::wire::reply::Reply;
use crate::wire::request::Args;

/// FUNCTION LOAD [REPLACE] code.
pub fn load(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    change(ctx, CommandId::FunctionLoad, args)
}

/// FUNCTION DELETE name. From the SQL engine, which sends it with the permissions of its client, it drops a table.
pub fn delete(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    let is_engine = ctx.node.waiting.queries.is_engine(ctx.conn);
    if is_engine {
        let request = frames::command(&[b"TABLE", b"DROP", args.at(2)]);
        return change(ctx, CommandId::FunctionDelete, request.args());
    }
    change(ctx, CommandId::FunctionDelete, args)
}

/// FUNCTION FLUSH [ASYNC | SYNC].
pub fn flush(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    change(ctx, CommandId::FunctionFlush, args)
}

/// FUNCTION RESTORE payload [FLUSH | APPEND | REPLACE].
pub fn restore(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    change(ctx, CommandId::FunctionRestore, args)
}

fn change(ctx: &mut Context<'_, '_, '_>, command: CommandId, args: Args<'_>) -> Flow {
    if let Some(flow) = catalog::reject_change(ctx, "libraries") {
        return flow;
    }
    if table::spec(command).is(flag::DENYOOM) && eviction::is_out_of_memory(ctx.node) {
        return ctx.error(admit::OUT_OF_MEMORY);
    }
    catalog::change(ctx, command, args)
}

/// FUNCTION LIST [LIBRARYNAME pattern] [WITHCODE].
pub fn list(it: &Observer<'_, '_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let (mut pattern, mut with_code) = (None, false);
    let mut options = args.skip(2).iter();
    while let Some(word) = options.next() {
        if !with_code && parse::is(word, "WITHCODE") {
            with_code = true;
        } else if pattern.is_none() && parse::is(word, "LIBRARYNAME") {
            pattern = options.next();
            if pattern.is_none() {
                return reply.error("ERR library name argument was not given");
            }
        } else {
            let text = [b"ERR Unknown argument ", parse::as_c_string(word)].concat();
            return reply.error_bytes(&text);
        }
    }
    let libraries = it.node.scripts.functions.iter();
    let pattern = pattern.map(Glob::ignoring_case);
    let matches = |name: &str| {
        let pattern = pattern.as_ref();
        pattern.is_none_or(|pattern| pattern.matches(name.as_bytes()))
    };
    let libraries = libraries.filter(|(library, _)| matches(&library.name));
    let libraries: Vec<_> = libraries.collect();
    reply.array(libraries.len());
    for (library, code) in libraries {
        reply.map(if with_code { 4 } else { 3 });
        reply.bulk(b"library_name");
        reply.bulk(library.name.as_bytes());
        reply.bulk(b"engine");
        reply.bulk(b"LUA");
        reply.bulk(b"functions");
        reply.array(library.functions.len());
        for function in &library.functions {
            reply.map(3);
            reply.bulk(b"name");
            reply.bulk(function.name.as_bytes());
            reply.bulk(b"description");
            match &function.description {
                Some(text) => reply.bulk(text),
                None => reply.nil(),
            }
            reply.bulk(b"flags");
            let flags = flag_names(function.flags);
            reply.set(flags.len());
            flags.into_iter().for_each(|flag| reply.simple(flag));
        }
        if with_code {
            reply.bulk(b"library_code");
            reply.bulk(code);
        }
    }
}

/// FUNCTION STATS. No other command can arrive while a function runs.
pub fn stats(it: &Observer<'_, '_>, _: Args<'_>, reply: &mut Reply<'_>) {
    let functions = &it.node.scripts.functions;
    let counts = [functions.libraries().len(), functions.usage().0];
    let script = it.node.waiting.script.as_ref();
    let [libraries, functions] = script.map_or(counts, |script| script.function_counts);
    reply.map(2);
    reply.bulk(b"running_script");
    match script.filter(|it| it.kind == ScriptKind::Function) {
        Some(running) => {
            reply.map(3);
            reply.bulk(b"name");
            reply.bulk(running.name.as_bytes());
            reply.bulk(b"command");
            reply.array(2);
            reply.bulk(b"fcall");
            reply.bulk(running.name.as_bytes());
            reply.bulk(b"duration_ms");
            reply.count((it.net.now().saturating_sub(running.started) / 1_000_000) as usize);
        }
        None => reply.nil(),
    }
    reply.bulk(b"engines");
    reply.map(1);
    reply.bulk(b"LUA");
    reply.map(2);
    reply.bulk(b"libraries_count");
    reply.count(libraries);
    reply.bulk(b"functions_count");
    reply.count(functions);
}

/// FUNCTION DUMP.
pub fn dump(it: &Observer<'_, '_>, _: Args<'_>, reply: &mut Reply<'_>) {
    let libraries = it.node.scripts.functions.libraries();
    reply.bulk(&libraries_payload(libraries.values().map(|code| &**code)));
}
