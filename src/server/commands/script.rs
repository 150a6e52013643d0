//! SCRIPT.

use crate::cluster::{broadcast, busy};
use crate::command::id::CommandId;
use crate::command::parse;
use crate::node::context::{Context, Flow, Observer};
use crate::node::long_script::state::busy_text;
use crate::node::peers::ScriptKind;
use crate::wire::reply::Reply;
use crate::wire::request::Args;

/// SCRIPT LOAD script.
pub fn load(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    match ctx.node.scripts.add(args.at(2), false) {
        Ok(hash) => {
            let mut reply = Vec::new();
            Reply::new(&mut reply, ctx.reply.format()).bulk(hash.as_bytes());
            broadcast::send_to_all(ctx, CommandId::ScriptLoad, args, 0, Some(reply))
        }
        Err(text) => ctx.error(&text),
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
    broadcast::send_to_all(ctx, CommandId::ScriptFlush, args, 0, Some(reply))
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
        None => busy::kill_scripts(ctx.node, ctx.net, kind),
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
