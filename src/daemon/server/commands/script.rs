//! SCRIPT.

use crate::cluster::peers::busy;
use crate::cluster::pubsub::broadcast;
use crate::command::id::CommandId;
use crate::command::{parse, resolve, table};
use crate::node::context::{Context, Flow, Observer};
use crate::node::long_script::state::busy_text;
use crate::node::peers::{ScriptKind, frames};
use crate::wire::reply::Reply;
use crate::wire::request::Args;

/// SCRIPT LOAD script.
pub fn load(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    match ctx.node.scripts.add(args.at(2), false) {
        Ok(hash) => {
            let mut reply = Vec::new();
            Reply::new(&mut reply, ctx.reply.format()).bulk(hash.as_bytes());
            broadcast::send_to_all(
                ctx,
                CommandId::ScriptLoad,
                args,
                (0, Vec::new()),
                Some(reply),
            )
        }
        Err(text) => ctx.error(&text),
    }
}

/// REPL SCRIPT LOAD|EVAL script, any number of times before a command that names scripts: adds them, if the client
/// could add them itself. Returns that command; `None` if the request is malformed.
pub fn supply<'a>(ctx: &mut Context<'_, '_, '_>, mut args: Args<'a>) -> Option<Args<'a>> {
    use CommandId::{
        Eval, EvalRo, Evalsha, EvalshaRo, ReplOnce, ReplScript, ScriptExists, ScriptLoad,
    };
    let login = &ctx.client().connection.login;
    let may = |id, words: [&[u8]; 3]| {
        let args = frames::command(&words);
        login.is_authenticated && login.check(table::spec(id), args.args()).is_ok()
    };
    let may_load = may(ScriptLoad, [b"SCRIPT", b"LOAD", b""]);
    let may_add =
        may_load || may(Eval, [b"EVAL", b"", b"0"]) || may(EvalRo, [b"EVAL_RO", b"", b"0"]);
    loop {
        match resolve::command(args)?.id {
            ReplScript if args.len() > 4 => {}
            Evalsha | EvalshaRo | ScriptExists | ReplOnce => return Some(args),
            _ => return None,
        }
        if may_add && ctx.node.waiting.script.is_none() {
            let is_loaded = may_load && parse::is(args.at(2), "LOAD");
            // If it cannot be compiled, the command gets NOSCRIPT.
            drop(ctx.node.scripts.add(args.at(3), !is_loaded));
        }
        args = args.skip(4);
    }
}

/// SCRIPT FLUSH [ASYNC | SYNC].
pub fn flush(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    let is_valid = |word: &[u8]| parse::is(word, "SYNC") || parse::is(word, "ASYNC");
    if args.len() > 3 || !args.get(2).is_none_or(is_valid) {
        return ctx.error("ERR SCRIPT FLUSH only support SYNC|ASYNC option");
    }
    ctx.node.scripts.clear();
    let mut reply = Vec::new();
    Reply::new(&mut reply, ctx.reply.format()).ok();
    broadcast::send_to_all(
        ctx,
        CommandId::ScriptFlush,
        args,
        (0, Vec::new()),
        Some(reply),
    )
}

/// SCRIPT EXISTS sha1 ...
pub fn exists(it: &Observer<'_, '_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let hashes = args.skip(2);
    reply.array(hashes.len());
    for hash in hashes.iter() {
        let hash = String::from_utf8_lossy(hash).to_ascii_lowercase();
        reply.int(it.node.scripts.text(&hash).is_some().into());
    }
}

/// SCRIPT DEBUG YES | SYNC | NO.
pub fn debug(_: &Observer<'_, '_>, args: Args<'_>, reply: &mut Reply<'_>) {
    match args.at(2) {
        word if parse::is(word, "NO") => reply.ok(),
        word if parse::is(word, "YES") || parse::is(word, "SYNC") => {
            reply.error("ERR there is no debugger for scripts: use redis.log or MONITOR");
        }
        _ => reply.error("ERR Use SCRIPT DEBUG YES/SYNC/NO"),
    }
}

/// SCRIPT SHOW sha1.
pub fn show(it: &Observer<'_, '_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let hash = String::from_utf8_lossy(args.at(2)).to_ascii_lowercase();
    match it.node.scripts.text(&hash) {
        Some(text) => reply.bulk(text),
        None => reply.error("NOSCRIPT No matching script."),
    }
}

/// SCRIPT KILL, FUNCTION KILL: stops the script that is running on this node, or else those of other nodes.
pub fn kill(ctx: &mut Context<'_, '_, '_>, kind: ScriptKind) -> Flow {
    let running = match &mut ctx.node.waiting.script {
        Some(script) => {
            script.is_killed |= script.kind == kind;
            Some(script.kind)
        }
        None => busy::kill_scripts(&ctx.node.cluster, ctx.net, kind),
    };
    match running {
        Some(running) if running == kind => ctx.reply.ok(),
        Some(other) => ctx.reply.error(busy_text(other)),
        None => ctx
            .reply
            .error("NOTBUSY No scripts in execution right now."),
    }
    Flow::Continue
}
