//! Where a client's command runs: here, on the leader of its shard, on several nodes, or nowhere.

use std::time::Duration;

use crate::command::data::{Command, Many, Time};
use crate::command::id::CommandId;
use crate::command::parse;
use crate::command::sort;
use crate::command::spec::{CommandSpec, Keys, flag};
use crate::engine::keyspace::cursor_shard;
use crate::exec::unit::Place;
use crate::exec::{account, call};
use crate::node::clients::message::Message;
use crate::node::context::{Context, Flow};
use crate::node::{Node, peers};
use crate::slot;
use crate::wire::request::Args;

use super::{bootstrap, forward, isolation, scatter_gather, sessions};

/// Time between two checks of a read that waits for a leader, or for the certainty that there is none.
const LEADER_PAUSE: Duration = Duration::from_millis(50);

/// The error of a command that must be atomic and whose keys are in several shards.
pub const CROSSSLOT: &str =
    "CROSSSLOT Keys in request don't hash to the same shard: give them a common {tag}";

/// The error of SWAPDB.
const NOT_TOGETHER: &str =
    "ERR SWAPDB needs a single shard: several cannot exchange databases at the same moment";

/// The error of SORT with patterns that may name keys of other shards.
const PATTERNS: &str = "CROSSSLOT BY and GET patterns of SORT may name keys of other shards: begin them with the {tag} of the sorted key";

/// Why a command of a client that uses the database `db` is rejected in this cluster.
pub fn feature_error(
    node: &Node,
    db: u8,
    spec: &CommandSpec,
    args: Args<'_>,
) -> Option<&'static str> {
    node.peers.as_ref()?;
    if spec.id == CommandId::Swapdb && node.engine.keyspace.count() > 1 {
        return Some(NOT_TOGETHER);
    }
    if spec.has_key_patterns() && has_distant_patterns(node, args) {
        return Some(PATTERNS);
    }
    peers::missing_feature(node.common_version(), db, spec, args)
}

/// Whether patterns of a SORT may name keys of other shards than that of its key.
fn has_distant_patterns(node: &Node, args: Args<'_>) -> bool {
    let keyspace = &node.engine.keyspace;
    let (shards, shard) = (keyspace.count(), keyspace.shard_of(args.at(1)));
    let is_here = |slot| slot != slot::ALL && slot::shard_of(slot, shards) == shard;
    shards > 1 && !sort::pattern_slots(args).all(is_here)
}

/// What becomes of a client's command.
pub enum Route {
    /// It runs on this node.
    Here(Place),
    /// It was forwarded, has to wait, or was rejected.
    Done(Flow),
}

fn rejected(ctx: &mut Context<'_, '_, '_>, spec: &CommandSpec, text: &str) -> Route {
    account::reject(ctx, Some(spec), text.as_bytes());
    Route::Done(Flow::Continue)
}

/// Decides where a command or script of a client runs, and forwards it if that is another node.
pub fn route(ctx: &mut Context<'_, '_, '_>, spec: &'static CommandSpec, args: Args<'_>) -> Route {
    let shard_of_slot = shard_of_slot(ctx.node, spec, args);
    if shard_of_slot.is_none() && !spec.is(flag::WRITE | flag::READONLY) && !spec.is_script() {
        return Route::Here(Place::Node);
    }
    if let Some(text) = feature_error(ctx.node, ctx.db, spec, args) {
        return rejected(ctx, spec, text);
    }
    let is_on_all_keys = spec.is_on_all_keys();
    if spec.keys == Keys::NONE && !is_on_all_keys && shard_of_slot.is_none() && !spec.is_script() {
        return Route::Here(Place::Node);
    }
    if has_no_map(ctx.node) {
        return rejected(ctx, spec, &bootstrap::waiting_text(ctx.node));
    }
    if is_on_all_keys && ctx.node.engine.keyspace.count() > 1 {
        return route_all_keys(ctx, spec, args);
    }
    let is_write = is_write(spec, args);
    let shard = match spec.is_script() {
        true => match call::split_arguments(spec.id, args) {
            Ok([keys, _]) => shard_of_keys(ctx.node, keys.iter())
                .ok()
                .map(Option::unwrap_or_default),
            Err(_) => Some(0),
        },
        false => shard_of_slot.or_else(|| shard_of(ctx.node, spec, args)),
    };
    let Some(shard) = shard else {
        return match scatter_gather::is_divisible(spec.id) {
            true if has_any_pending(ctx, is_write) => Route::Done(Flow::Drain),
            true => Route::Done(scatter_gather::by_keys(ctx, spec, args)),
            false => rejected(ctx, spec, CROSSSLOT),
        };
    };
    if is_write {
        ctx.client().last_write = Some(shard);
    } else if allows_stale_reads(ctx)
        && let Some(route) = route_stale_read(ctx, shard)
    {
        return route;
    }
    if runs_here(ctx.node, shard) {
        return Route::Here(Place::Leader(shard));
    }
    Route::Done(
        match has_pending(ctx, shard) || is_write && !sessions::number_reads(ctx.node, ctx.conn) {
            true => Flow::Drain,
            false if spec.is_script() => forward::forward_script(ctx, spec, args, shard),
            false if spec.is(flag::BLOCKING) && is_write => {
                forward::forward_blocking(ctx, spec, args, shard)
            }
            // It deletes its keys later: no command of its client may run before.
            false if spec.id == CommandId::Migrate => {
                match forward::forward(ctx, spec, args, shard) {
                    Flow::Pending => Flow::Barrier,
                    flow => flow,
                }
            }
            false => forward::forward(ctx, spec, args, shard),
        },
    )
}

/// After READONLY the local replica answers, after everything that the client has requested before. Until it has caught
/// up, that is left to the leader (`None`), unless there can be none.
fn route_stale_read(ctx: &mut Context<'_, '_, '_>, shard: u16) -> Option<Route> {
    let keyspace = &ctx.node.engine.keyspace;
    let replica = (!keyspace.is_absent(shard)).then(|| keyspace.shard(shard));
    let replica = replica.filter(|replica| replica.was_complete())?;
    if !replica.has_caught_up() && !isolation::lacks_quorum(ctx.node.peers.as_ref()?, shard) {
        let conn = ctx.conn;
        return replica.leader().is_none().then(|| {
            ctx.net
                .call_later(LEADER_PAUSE, move |cx| cx.net.post(conn, Message::Resume));
            Route::Done(Flow::Locked)
        });
    }
    Some(match ctx.client().pending.count {
        0 => Route::Here(Place::Node),
        _ => Route::Done(Flow::Drain),
    })
}

/// Whether a command needs the leader, also after READONLY.
fn is_write(spec: &CommandSpec, args: Args<'_>) -> bool {
    match spec.id {
        // XREAD with BLOCK waits where the stream is written.
        CommandId::Xread => parse::data(spec, args, Time::default(), 0)
            .is_some_and(|it| it.is_ok_and(|it| it.runs_on_leader())),
        // They only read unless they have a key to store to.
        CommandId::Georadius | CommandId::Georadiusbymember | CommandId::Sort => {
            spec.keys.positions(args).count() > 1
        }
        _ => spec.is(flag::WRITE) || spec.is_script(),
    }
}

/// Whether a local replica may answer the reads of the client. What it caches must not be older than the messages that
/// invalidate it.
fn allows_stale_reads(ctx: &mut Context<'_, '_, '_>) -> bool {
    let client = ctx.client();
    client.modes.allow_stale_reads && client.tracking.is_none()
}

/// A command on the keys of several shards. One with wrong arguments runs here, which returns the error.
fn route_all_keys(
    ctx: &mut Context<'_, '_, '_>,
    spec: &'static CommandSpec,
    args: Args<'_>,
) -> Route {
    let cursor_shard = match parse::data(spec, args, ctx.node.engine.time(), ctx.db) {
        Some(Ok(Command::Many(Many::Scan { cursor, .. }))) => Some(cursor_shard(cursor)),
        Some(Ok(_)) => None,
        _ => return Route::Here(Place::Node),
    };
    Route::Done(match cursor_shard {
        _ if has_any_pending(ctx, spec.is(flag::WRITE)) => Flow::Drain,
        None => scatter_gather::by_shards(ctx, spec, args),
        Some(shard) if shard < ctx.node.engine.keyspace.count() => {
            forward::forward(ctx, spec, args, shard)
        }
        Some(_) => return Route::Here(Place::Node),
    })
}

/// Whether this node leads a shard, and no earlier command is on its way to another one.
pub fn runs_here(node: &Node, shard: u16) -> bool {
    let is_leader = node.engine.keyspace.is_leader(shard) && !node.is_transferring(shard);
    is_leader && !has_forwarded(node, shard)
}

/// Whether the node has no cluster map yet, or no longer a valid one.
pub fn has_no_map(node: &Node) -> bool {
    let peers = node.peers.as_ref();
    peers.is_none_or(|peers| peers.map.is_none() || peers.own.is_removed)
}

/// Whether forwarded commands for a shard are pending: a command that ran here now would overtake them.
fn has_forwarded(node: &Node, shard: u16) -> bool {
    let peers = node.peers.as_ref();
    peers.is_some_and(|peers| peers.requests.has_pending(shard))
}

/// Whether a command that this node accepted as the leader of a shard is pending, possibly one of this client. If the
/// node no longer leads the shard, that command will be forwarded later, and one that is forwarded now would overtake
/// it.
pub fn has_pending(ctx: &mut Context<'_, '_, '_>, shard: u16) -> bool {
    ctx.client().pending.count > 0 && !ctx.node.engine.is_idle(shard)
}

/// As [`has_pending`] for all shards. Reads may overtake commands of shards that this node leads.
fn has_any_pending(ctx: &mut Context<'_, '_, '_>, is_write: bool) -> bool {
    let mut shards = 0..ctx.node.engine.keyspace.count();
    shards.any(|shard| {
        (is_write || !ctx.node.engine.keyspace.is_leader(shard)) && has_pending(ctx, shard)
    }) || is_write && !sessions::number_reads(ctx.node, ctx.conn)
}

/// The shard that holds all keys of a command, if there is one.
pub fn shard_of(node: &Node, spec: &CommandSpec, args: Args<'_>) -> Option<u16> {
    if node.engine.keyspace.count() == 1 {
        return Some(0);
    }
    let positions = spec.keys.positions(args);
    shard_of_keys(node, positions.map(|at| args.at(at))).ok()?
}

/// The shard that holds all of these keys; `None` if there are none.
///
/// # Errors
/// They are in several shards.
pub fn shard_of_keys<'k>(
    node: &Node,
    keys: impl Iterator<Item = &'k [u8]>,
) -> Result<Option<u16>, &'static str> {
    let mut shards = keys.map(|key| node.engine.keyspace.shard_of(key));
    let first = shards.next();
    match shards.all(|shard| Some(shard) == first) {
        true => Ok(first),
        false => Err(CROSSSLOT),
    }
}

/// The shard of the slot that CLUSTER COUNTKEYSINSLOT or GETKEYSINSLOT names, if the arguments are valid.
fn shard_of_slot(node: &Node, spec: &CommandSpec, args: Args<'_>) -> Option<u16> {
    if !matches!(
        spec.id,
        CommandId::ClusterCountkeysinslot | CommandId::ClusterGetkeysinslot
    ) {
        return None;
    }
    match parse::data(spec, args, Time::default(), 0) {
        Some(Ok(Command::Many(
            Many::CountKeysInSlot { slot } | Many::GetKeysInSlot { slot, .. },
        ))) => Some(slot::shard_of(slot, node.engine.keyspace.count())),
        _ => None,
    }
}
