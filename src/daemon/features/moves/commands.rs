//! The commands on moves. Any node checks their arguments, and the leader of `main` executes them.

use std::sync::Arc;

use super::announce::ACCEPTED;
use super::forecast::Forecast;
use super::{reports, room, sizes, step};
use crate::cluster::forwarding::forward;
use crate::cluster::members::bootstrap;
use crate::cluster::route;
use crate::command::codec::Encoded;
use crate::command::encode::Change;
use crate::command::id::CommandId::{
    self, ClusterCrossings, ClusterGather, ClusterPrefixes, ClusterRanges, ClusterReshard,
    ClusterSpread,
};
use crate::command::layout::Layout;
use crate::command::loan::Record;
use crate::command::parse;
use crate::command::ranges::{MAIN, Move, PREFIX_BYTES_MAX, RANGES_MAX, SHARDS_MAX};
use crate::directory::formats::layout_format;
use crate::exec::blocking::can_write;
use crate::exec::run;
use crate::node::Node;
use crate::node::context::{Context, Flow};
use crate::node::peers::{Cluster, frames};
use crate::node::waits::Reason;
use crate::store::census::Census;
use crate::wire::number;
use crate::wire::request::Args;

/// The shards that a cluster gets for its first spread prefix: at least so many, and so many for each node.
const SHARDS_MIN: usize = 16;
const SHARDS_PER_NODE: usize = 2;
/// Moves that may be pending.
const PENDING_MAX: usize = 64;

/// Whether a command requests a move.
pub fn is_move(command: CommandId) -> bool {
    matches!(command, ClusterSpread | ClusterGather | ClusterReshard)
}

/// The number of shards over which a cluster with one shard spreads its keys.
fn default_shards(cluster: &Cluster) -> u16 {
    let nodes = cluster
        .place()
        .map_or(0, |(map, _)| map.active_nodes().len());
    (nodes * SHARDS_PER_NODE).clamp(SHARDS_MIN, SHARDS_MAX.into()) as u16
}

/// The move that a command requests, and whether it is forced.
fn parse(cluster: &Cluster, command: CommandId, args: Args<'_>) -> Result<(Move, bool), String> {
    let (word, is_forced) = (
        args.at(2),
        args.get(3).is_some_and(|it| parse::is(it, "FORCE")),
    );
    let request = match command {
        _ if args.len() != 3 + usize::from(is_forced) => return Err("ERR syntax error".to_owned()),
        ClusterReshard => {
            let shards = number::parse_u64(word).filter(|it| (1..=SHARDS_MAX.into()).contains(it));
            Move::Reshard(
                shards.ok_or("ERR the number of shards must be between 1 and 1024")? as u16,
            )
        }
        _ if word.len() > PREFIX_BYTES_MAX => {
            return Err("ERR a prefix has at most 256 bytes".to_owned());
        }
        _ if word.contains(&b'{') && !is_forced && command == ClusterSpread => {
            return Err("ERR a key with a {tag} is placed by that tag: give the beginning of the tag, without braces".to_owned());
        }
        _ if word.ends_with(b"*") && !is_forced && command == ClusterSpread => {
            return Err("ERR a prefix is not a pattern: leave out the *, or add FORCE if it belongs to the keys".to_owned());
        }
        ClusterSpread => Move::Spread(word.into(), default_shards(cluster)),
        _ => Move::Gather(word.into()),
    };
    Ok((request, is_forced))
}

/// Sends the command of a client to the leader of `main`.
pub fn request(ctx: &mut Context<'_, '_, '_>, command: CommandId, args: Args<'_>) -> Flow {
    if route::has_no_map(&ctx.node.cluster) {
        return bootstrap::refuse(ctx);
    } else if ctx.node.engine.owners().shards() > SHARDS_MAX {
        return ctx.error("ERR keys cannot move in a cluster with more than 1024 shards");
    } else if command == ClusterPrefixes && args.len() > 3 {
        return ctx.error("ERR syntax error");
    } else if is_move(command)
        && let Err(text) = parse(&ctx.node.cluster, command, args)
    {
        return ctx.error(&text);
    }
    forward::request(
        ctx,
        command,
        frames::encode_args(args),
        MAIN,
        is_move(command),
    );
    Flow::Barrier
}

/// Executes a command on the leader of `main`; `None` if it is not about moves.
pub fn serve(ctx: &mut Context<'_, '_, '_>, command: CommandId, args: Args<'_>) -> Option<Flow> {
    if !is_move(command) && !matches!(command, ClusterRanges | ClusterPrefixes | ClusterCrossings) {
        return None;
    }
    if !can_write(ctx.node, MAIN) {
        return Some(Flow::Waits(Reason::Log(MAIN)));
    }
    let latest = ctx
        .node
        .engine
        .keyspace
        .ledger(MAIN)
        .latest()
        .layout()
        .cloned();
    let layout =
        latest.unwrap_or_else(|| Arc::new(Layout::first(ctx.node.engine.owners().first_shards())));
    if command == ClusterCrossings {
        reports::crossings(&ctx.node.moves, &layout, &mut ctx.reply);
        return Some(Flow::Continue);
    }
    // The keys of the last step are in no shard until they have returned.
    let mut outbox = ctx
        .node
        .engine
        .keyspace
        .ledger(MAIN)
        .latest()
        .outbox()
        .values();
    if command == ClusterRanges
        && layout.moves.is_empty()
        && outbox.any(|it| step::is_step(&it.changes))
        && let Some(progress) = &mut ctx.progress
    {
        ctx.node.end_unit(progress);
        return Some(Flow::Waits(Reason::Shards));
    }
    let shards = match sizes::of_all(ctx) {
        Ok(shards) => shards,
        Err(reason) => return Some(Flow::Waits(reason)),
    };
    let shards: Result<Vec<Census>, String> = (shards.into_iter().enumerate())
        .map(|(shard, it)| it.ok_or_else(|| format!("CLUSTERDOWN shard {shard} has not reported its size: the command was not executed")))
        .collect();
    if is_move(command) {
        return Some(run::effect(ctx, command, MAIN, |ctx| {
            if let Err(text) = shards.and_then(|shards| {
                accept(
                    ctx,
                    &layout,
                    parse(&ctx.node.cluster, command, args)?,
                    &shards,
                )
            }) {
                ctx.reply.error(&text);
            }
        }));
    }
    match shards {
        Err(text) => ctx.reply.error(&text),
        Ok(shards) if command == ClusterRanges => {
            reports::ranges(&ctx.node.moves, &layout, &shards, &mut ctx.reply);
        }
        Ok(shards) => reports::prefixes(
            ctx.node,
            (&layout, default_shards(&ctx.node.cluster)),
            (&shards, args.get(2)),
            &mut ctx.reply,
        ),
    }
    Some(Flow::Continue)
}

/// Logs the layout with one more move.
fn accept(
    ctx: &mut Context<'_, '_, '_>,
    layout: &Layout,
    (request, is_forced): (Move, bool),
    shards: &[Census],
) -> Result<(), String> {
    let is_due = layout.extension.is_none();
    let extended = is_due.then(|| layout.extended(ctx.node.engine.at_ms()));
    let layout = extended.as_ref().unwrap_or(layout);
    let accepted = layout.accept(&request, ctx.node.engine.at_ms());
    let forced = is_forced.then(|| accepted.as_ref().unwrap_or(layout).forced());
    let Some(next) = forced.flatten().or(accepted).map(Arc::new) else {
        ctx.node.engine.keyspace.see_all();
        ctx.reply.ok();
        return Ok(());
    };
    let goal = next.goal();
    if goal.prefixes.len() > RANGES_MAX {
        return Err(
            "ERR a cluster has at most 1024 ranges: use a shorter prefix for several of them"
                .to_owned(),
        );
    } else if next.moves.len() > PENDING_MAX {
        return Err("TRYAGAIN 64 moves are pending: see CLUSTER RANGES".to_owned());
    }
    if let Move::Spread(prefix, _) = &request
        && !is_forced
        && layout.goal().differs_at(&goal, prefix)
        && let Some(reason) = Forecast::of(&ctx.node.moves.writes, prefix, &goal).objection
    {
        return Err(format!(
            "ERR spreading this prefix would slow it down: {reason}; choose another prefix, or add FORCE"
        ));
    }
    room::check(ctx.node, ctx.net.now(), shards, &goal)?;
    log::info!("{request} is accepted");
    ctx.reply.raw(&(ACCEPTED, Arc::clone(&next)).encode());
    log_layout(ctx.node, next);
    Ok(())
}

/// Logs a layout in `main` that gives no key another owner.
pub(super) fn log_layout(node: &mut Node, next: Arc<Layout>) {
    let engine = &mut node.engine;
    engine.log.raise_version(layout_format(&next));
    engine.keyspace.change(
        MAIN,
        &Change::Loan(&Record::Layout(next).encode()),
        engine.at_ms(),
        &mut engine.changes,
    );
}
