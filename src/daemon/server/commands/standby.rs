//! REPL STANDBY: what the clusters [store](crate::catalog::standby) about `marline standby`.
//!
//! ```text
//!   REPL STANDBY GET                         the record of this standby, and the time in Unix milliseconds
//!   REPL STANDBY SET expected next           replaces that record
//!   REPL STANDBY LAG id lag max-lag          to each node of the source: the lag of a standby, in seconds
//!   REPL STANDBY MARK id shard least next    to a leader of the source: checks and raises the mark of a standby
//!   REPL STANDBY MARK id least next          to any node of the source: the same for the mark in the catalog
//!   REPL STANDBY TABLES                      the names and the definitions of the SQL tables
//!   REPL STANDBY FENCE id                    the source rejects writes from now on, because this standby takes over
//!   REPL STANDBY FENCED                      the id of that standby, or nil
//!   REPL STANDBY UNFENCE                     it accepts them again
//!   REPL STANDBY FORGET id                   the source no longer expects reports of the lag
//! ```
//!
//! A standby [restricts](restriction) its clients to reads, because its service would undo their writes.

use super::client;
use crate::catalog::settings::DEFAULT;
use crate::catalog::standby::{self, CLIENT_PREFIX, COPY_PREFIX, FENCE_KEY, LISTED_PREFIX, RECORD};
use crate::catalog::standby_mark;
use crate::command::id::CommandId;
use crate::command::parse;
use crate::command::session::RequestId;
use crate::command::spec::{CommandSpec, flag};
use crate::exec::{once, run};
use crate::node::catalog::standby_mark as catalog_mark;
use crate::node::catalog::state::StandbyReport;
use crate::node::clients::client::Client;
use crate::node::context::{Context, Flow};
use crate::server::catalog;
use crate::wire::number::parse_u64;
use crate::wire::request::{Args, OwnedArgs};

const SYNTAX: &str = "ERR syntax error";
const NOT_LEADER: &str = "TRYAGAIN the shard has a new leader: the command was not executed";
/// The error of a client's write before the promotion.
pub const READ_ONLY: &str =
    "READONLY this cluster is a standby: it accepts writes after marline standby --promote";

/// What a standby does with a request that may write.
pub enum Restriction {
    /// It returns [`READ_ONLY`].
    Refuse,
    /// It runs this request instead: the same script, read-only.
    RunAs(OwnedArgs),
}

/// How a standby that is not promoted restricts a request; `None`: it runs as usual.
#[cold]
pub fn restriction(client: &Client, spec: &CommandSpec, args: Args<'_>) -> Option<Restriction> {
    let is_tool = |prefix: &str| client.name().starts_with(prefix.as_bytes());
    // Another node has checked the requests that it forwards.
    if client.peer.is_some() || is_tool(CLIENT_PREFIX) || is_tool(COPY_PREFIX) {
        return None;
    }
    let read_only_name = match spec.id {
        // A new service fences the former one on a connection without a name.
        CommandId::Eval if args.len() == 4 && args.at(3) == FENCE_KEY.as_bytes() => return None,
        CommandId::Eval => "EVAL_RO",
        CommandId::Evalsha => "EVALSHA_RO",
        CommandId::Fcall => "FCALL_RO",
        _ => return spec.is(flag::WRITE).then_some(Restriction::Refuse),
    };
    let mut call = OwnedArgs::default();
    call.push(read_only_name.as_bytes());
    args.skip(1).iter().for_each(|argument| call.push(argument));
    Some(Restriction::RunAs(call))
}

/// REPL STANDBY.
pub fn standby(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    if let Some(flow) = catalog::reject_change(ctx, "settings") {
        return flow;
    }
    let is = |word: &str, len: usize| parse::is(args.at(2), word) && args.len() == len;
    let settings = &ctx.node.catalog.current.settings;
    if is("GET", 3) {
        ctx.reply.array(2);
        ctx.reply
            .bulk(settings.get(RECORD).map_or("", String::as_str).as_bytes());
        ctx.reply.int(ctx.node.engine.unix_ms().cast_signed());
        Flow::Continue
    } else if is("SET", 5) {
        catalog::change(ctx, CommandId::ReplStandby, args)
    } else if is("FENCE", 4) && standby_id(args.at(3)).is_some() || is("UNFENCE", 3) {
        // The last release would store the fence, and go on writing.
        if !ctx.node.cluster.is_cluster_upgraded() {
            return ctx.error(crate::node::peers::NO_COMMAND);
        }
        catalog::change(ctx, CommandId::ReplStandby, args)
    } else if is("FENCED", 3) {
        match standby::fenced_by(settings) {
            Some(id) => ctx.reply.bulk(id.as_bytes()),
            None => ctx.reply.nil(),
        }
        Flow::Continue
    } else if is("TABLES", 3) {
        let tables = &ctx.node.catalog.current.tables;
        ctx.reply.map(tables.len());
        for (name, definition) in tables {
            ctx.reply.bulk(name.as_bytes());
            ctx.reply.bulk(definition.as_bytes());
        }
        Flow::Continue
    } else if is("MARK", 7) {
        mark(ctx, args).unwrap_or_else(|| ctx.error(SYNTAX))
    } else if is("MARK", 6) {
        mark_in_catalog(ctx, args).unwrap_or_else(|| ctx.error(SYNTAX))
    } else if is("LAG", 6) {
        note_lag(ctx, args).unwrap_or_else(|| ctx.error(SYNTAX))
    } else if is("FORGET", 4) {
        match entry_name(args.at(3)).filter(|it| settings.contains_key(it)) {
            Some(name) => catalog::change_settings(ctx, [(name, DEFAULT.to_owned())].into()),
            None => ctx.error("ERR this cluster has no standby with that id"),
        }
    } else {
        ctx.error(SYNTAX)
    }
}

/// Raises a mark of at least `least` to at least `next`, and replies after the commit. Equal numbers only check it.
/// Returns `None` if an argument is invalid.
fn mark(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Option<Flow> {
    let number = |at| parse_u64(args.at(at)).filter(|&it| it < u64::MAX);
    let session = standby_mark::session(number(3)?.try_into().ok()?);
    let shard = u16::try_from(number(4)?).ok()?;
    let (least, next) = (number(5)?, number(6)?);
    let node = &*ctx.node;
    let leads = shard < node.engine.keyspace.count() && node.engine.keyspace.is_leader(shard);
    if !leads || node.is_transferring(shard) || !node.lifecycle.stopping.accepts_writes() {
        return Some(ctx.error(NOT_LEADER));
    }
    // On a standalone node, shard 0 stands for all.
    let place = if node.cluster.is_some() { shard } else { 0 };
    Some(run::effect(ctx, CommandId::ReplStandby, place, |ctx| {
        let expected = RequestId {
            session,
            number: least,
            owner: 0,
        };
        if least > 0 && !once::is_decided(ctx.node, shard, expected) {
            return ctx.reply.error(standby_mark::REVERTED);
        }
        if next > least {
            let at_ms = ctx.node.engine.at_ms();
            let keyspace = &mut ctx.node.engine.keyspace;
            let sessions = keyspace.shard_mut(shard).sessions_mut();
            sessions.fence(session, std::slice::from_ref(&(1..next + 1)), at_ms);
            keyspace.confirm(shard, at_ms);
        }
        ctx.reply.ok();
    }))
}

/// Returns `None` if an argument is invalid.
fn mark_in_catalog(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Option<Flow> {
    let id = standby_id(args.at(3))?;
    let needed = parse_u64(args.at(4))?.max(parse_u64(args.at(5))?);
    // The catalog of this node may be behind, so only the leader can refuse.
    if catalog_mark::get(&ctx.node.catalog.current.settings, id) < needed {
        return Some(catalog::change(ctx, CommandId::ReplStandby, args));
    }
    ctx.reply.ok();
    Some(Flow::Continue)
}

/// Returns `None` if an argument is invalid.
fn note_lag(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Option<Flow> {
    let name = entry_name(args.at(3))?;
    let report = StandbyReport {
        received: ctx.net.now(),
        lag_s: Some(parse_u64(args.at(4))?),
    };
    let lag_s_max = parse_u64(args.at(5))?.to_string();
    ctx.node
        .catalog
        .standby_reports
        .insert(name.clone(), report);
    if ctx.node.catalog.current.settings.get(&name) != Some(&lag_s_max) {
        return Some(catalog::change_settings(ctx, [(name, lag_s_max)].into()));
    }
    ctx.reply.ok();
    Some(Flow::Continue)
}

fn entry_name(id: &[u8]) -> Option<String> {
    standby_id(id).map(|id| format!("{LISTED_PREFIX}{id}"))
}

fn standby_id(id: &[u8]) -> Option<&str> {
    let is_id = matches!(id.len(), 8 | 16) && id.iter().all(u8::is_ascii_hexdigit);
    str::from_utf8(id).ok().filter(|_| is_id)
}

/// CLIENT SETNAME. The name identifies a service, because a balancer repeats it on each connection to a node.
pub fn set_name(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    if standby::is_fenced(&ctx.node.catalog.current.settings, args.at(2)) {
        ctx.reply
            .error("ERR this standby was promoted, or has another service");
        return Flow::Close;
    }
    let own = ctx.node.clients.get_mut(ctx.conn);
    own.map_or(Flow::Close, |it| client::set_name(it, args, &mut ctx.reply))
}
