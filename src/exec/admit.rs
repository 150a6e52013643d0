//! Admission: leadership, memory and log space are settled before the first write of a unit.
//!
//! A unit that is not admitted yet has done nothing. Its session is [stalled](Stall) and retries it; a forwarded one is
//! parked. `maxmemory` gates the start of a unit only. The [hard limits](limit_error) also end it, and undo all of it.

use std::time::Duration;

use crate::command::data::Command;
use crate::command::encode::Change;
use crate::command::id::CommandId;
use crate::command::op::{Action, Event, Op};
use crate::command::spec::{CommandSpec, flag};
use crate::config::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use crate::disk::wal::PAYLOAD_BYTES_MAX;
use crate::node::clients::message::Message;
use crate::node::context::{Attempt, Context, Flow};
use crate::node::peers::EVICTION_VERSION;
use crate::node::pubsub::notifications;
use crate::node::pubsub::tracking::Writer;
use crate::node::{Node, Stall, process};
use crate::reactor::net::Net;
use crate::reactor::timer::Nanos;
use crate::shard::section::ENTRY_BYTES_MAX;
use crate::slot;
use crate::testing::buggify::{self, Size};

/// Bytes of uncommitted work beyond which writers wait.
const UNCOMMITTED_BYTES_MAX: usize = 256 << 20;
/// The same at least, however low `maxmemory` is.
const UNCOMMITTED_BYTES_MIN: usize = 2 << 20;
/// Uncommitted work takes at most this part of `maxmemory`, and of the memory of the process.
const UNCOMMITTED_DIVISOR: usize = 16;
/// Bytes that one unit may log: enough for the longest value, and for the units before it in the same record.
const CHANGES_BYTES_MAX: usize = 640 << 20;
const _: () = assert!(
    CHANGES_BYTES_MAX + UNCOMMITTED_BYTES_MAX + (slot::SLOTS as usize) * ENTRY_BYTES_MAX
        <= PAYLOAD_BYTES_MAX
        && VALUE_BYTES_MAX + 2 * KEY_BYTES_MAX < CHANGES_BYTES_MAX
);
/// How long the commands of other nodes run in one turn before the next ones wait.
const SLICE_NANOS: Nanos = 10_000_000;

/// The error of a write that finds no space.
pub const NO_SPACE_LEFT: &str =
    "NOSPACE there is no space on the disk for this write: it was not applied";
/// The error of writes that need space while the disk is full.
const DISK_FULL: &str = "NOSPACE the disk is full: writes are rejected until there is space; reads and deletes still work";
/// The error of writes that need space while a store can address no more.
const STORE_FULL: &str = "OOM a shard holds 31 GiB of keys and short values, which is the limit: delete keys, or use more shards";
/// The error of writes that need memory while the node uses more than `maxmemory`, and can evict no key.
pub const OUT_OF_MEMORY: &str = "OOM command not allowed when used memory > 'maxmemory'.";
/// The error of a unit that needs more memory than the process may use.
const NO_MEMORY_LEFT: &str =
    "OOM the node would exceed the memory of its process: nothing was changed";
/// The error of a unit whose changes are too long.
const TOO_LONG: &str = "ERR the changes of one command or transaction take more than 640 MiB";
/// The error of writes while the node stops.
const STOPPING: &str = "ERR the node is stopping";

/// What a write takes, in ascending order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Space {
    /// A few bytes of the log.
    Little,
    /// Possibly a whole value in the log: RENAME and MOVE.
    Log,
    /// More memory.
    Memory,
}

impl Space {
    /// What a command takes if it writes.
    #[inline]
    pub fn of(spec: &CommandSpec) -> Space {
        match spec.id {
            _ if spec.is(flag::DENYOOM) => Space::Memory,
            CommandId::Rename | CommandId::Renamenx | CommandId::Move => Space::Log,
            _ => Space::Little,
        }
    }
}

/// What a unit needs in order to begin.
#[derive(Debug, Clone, Copy, Default)]
pub struct Needs {
    /// Whether it may write.
    pub may_write: bool,
    /// What its commands take, except those of scripts, which are checked when they run.
    pub space: Option<Space>,
    /// Whether it has a script whose flags do not allow it to begin above `maxmemory`.
    pub denies_oom: bool,
    /// Whether it cannot run on the committed state.
    pub sees_latest: bool,
    /// Whether it reads keys that it does not name.
    pub reads_other_keys: bool,
}

impl Needs {
    /// What two commands of a transaction need together.
    pub fn and(self, other: Needs) -> Needs {
        Needs {
            may_write: self.may_write || other.may_write,
            space: self.space.max(other.space),
            denies_oom: self.denies_oom || other.denies_oom,
            sees_latest: self.sees_latest || other.sees_latest,
            reads_other_keys: self.reads_other_keys || other.reads_other_keys,
        }
    }
}

/// Why writes that take this are rejected now.
#[inline]
pub fn write_error(node: &Node, space: Space) -> Option<&'static str> {
    if !node.lifecycle.stopping.accepts_writes() {
        return Some(STOPPING);
    }
    let log = &node.engine.log;
    match space {
        Space::Little => log.rejects_deletes().then_some(NO_SPACE_LEFT),
        Space::Memory if node.memory.is_exhausted => Some(OUT_OF_MEMORY),
        Space::Memory if lacks_memory(node, 0) => Some(NO_MEMORY_LEFT),
        _ if node.engine.keyspace.is_full() => Some(STORE_FULL),
        _ => log.is_full().then_some(DISK_FULL),
    }
}

/// Why a unit is rejected now.
#[inline]
pub fn refusal(node: &Node, needs: Needs) -> Option<&'static str> {
    // A script must not get this error from a command: its reply would be kept, and the next node would repeat it.
    if needs.may_write && !node.lifecycle.stopping.accepts_writes() {
        return Some(STOPPING);
    }
    let of_script = (needs.denies_oom && node.memory.is_exhausted).then_some(OUT_OF_MEMORY);
    needs
        .space
        .and_then(|space| write_error(node, space))
        .or(of_script)
}

/// Whether `bytes` more would leave the process less than a tenth of its memory.
#[inline]
fn lacks_memory(node: &Node, bytes: usize) -> bool {
    let bytes_max = node.config.memory_bytes_max;
    process::allocated_bytes().saturating_add(bytes) > bytes_max - bytes_max / 10
}

/// The error of a short command that would create a string for which the process lacks the memory.
#[inline]
pub fn growth_error(ctx: &Context<'_, '_, '_>, command: &Command<'_>) -> Option<&'static str> {
    let Command::One(op) = command else {
        return None;
    };
    let len = match &op.action {
        Action::SetBit { offset, .. } => offset / 8,
        Action::SetRange { offset, .. } => *offset,
        Action::BitField { ops } => ops.iter().map(|op| op.offset / 8).max()?,
        _ => return None,
    };
    let len = usize::try_from(len)
        .ok()
        .filter(|&len| len < VALUE_BYTES_MAX && lacks_memory(ctx.node, len))?;
    let engine = &ctx.node.engine;
    let entry = engine.keyspace.lookup(op.db, op.key, engine.at_ms());
    entry
        .is_none_or(|entry| entry.value.len() < len)
        .then_some(NO_MEMORY_LEFT)
}

/// The hard limit that the present unit has exceeded, after it has run a command that takes this.
pub fn limit_error(ctx: &Context<'_, '_, '_>, space: Space) -> Option<&'static str> {
    let logged = ctx.node.engine.keyspace.logged() - ctx.logged;
    match logged as usize {
        bytes if bytes > CHANGES_BYTES_MAX => Some(TOO_LONG),
        1.. if space == Space::Memory && lacks_memory(ctx.node, 0) => Some(NO_MEMORY_LEFT),
        _ => None,
    }
}

/// The error of a unit whose messages, which are held until its end, exhaust the memory.
pub fn message_error(node: &Node) -> Option<&'static str> {
    let has_many = node.listeners.notices.len() > 1;
    (has_many && lacks_memory(node, 0)).then_some(NO_MEMORY_LEFT)
}

/// Whether so much is uncommitted that writers have to wait.
#[inline]
fn is_overloaded(node: &Node) -> bool {
    let bytes = node.engine.uncommitted_bytes();
    if bytes <= buggify::size(Size::Uncommitted, UNCOMMITTED_BYTES_MIN) {
        return false;
    }
    let limit = Some(node.config.options.memory.bytes_max).filter(|&limit| limit > 0);
    let memory = node
        .config
        .memory_bytes_max
        .min(limit.unwrap_or(usize::MAX));
    bytes
        > (memory / UNCOMMITTED_DIVISOR)
            .min(buggify::size(Size::Uncommitted, UNCOMMITTED_BYTES_MAX))
}

/// Whether no other node can have led the shard since the present request has arrived. If not, the lease is renewed.
#[inline]
pub fn has_lease(node: &mut Node, net: &Net<'_, Node>, shard: u16) -> bool {
    let engine = &mut node.engine;
    !engine.batches.is_split()
        || engine
            .keyspace
            .can_read(shard, engine.clocks(net.now().max(node.metrics.clock())))
}

/// Lets a unit for a shard that this node leads wait, if it has to. Evicts keys for one that may write.
#[inline]
pub fn wait(ctx: &mut Context<'_, '_, '_>, shard: u16, needs: Needs) -> Option<Flow> {
    if ctx.forwarded.is_some() && is_deferred(ctx, needs) {
        return Some(Flow::Locked);
    }
    let node = &mut *ctx.node;
    let stall = match needs.may_write {
        false if ctx.request.id.is_some() && !node.engine.keyspace.can_execute(shard) => {
            Stall::Log(shard)
        }
        false if has_lease(node, ctx.net, shard) => return None,
        false => Stall::Lease(shard),
        true if node.engine.batches.is_split() && !node.engine.keyspace.can_execute(shard) => {
            Stall::Log(shard)
        }
        true if ctx.ticket.is_none() && is_overloaded(node) => Stall::Commit,
        true if evict(node) && needs.space != Some(Space::Little) && ctx.ticket.is_none() => {
            Stall::Turn
        }
        true => return None,
    };
    if ctx.is_in_session() {
        ctx.node.waiting.stalled.push((ctx.conn, stall));
    }
    Some(Flow::Locked)
}

/// Whether a forwarded unit waits for the end of CLIENT PAUSE, for earlier ones, or for the next turn.
fn is_deferred(ctx: &mut Context<'_, '_, '_>, needs: Needs) -> bool {
    let peers = ctx.node.peers.as_ref();
    let is_sliced = peers.is_some_and(|peers| peers.forwarded.turn_nanos > SLICE_NANOS);
    if is_sliced {
        ctx.net.call_later(Duration::ZERO, |_| {});
    }
    let pause = (ctx.node.waiting.pause).filter(|_| ctx.request.attempt != Attempt::Withdraw);
    let overtakes = ctx.forwarded.is_some_and(|forwarded| forwarded.overtakes);
    is_sliced
        || overtakes && needs.may_write
        || pause.is_some_and(|pause| pause.includes_reads || needs.may_write)
}

/// At the end of a turn: resumes the sessions whose commands can be admitted, or have to be routed again.
pub fn resume_stalled(node: &mut Node, net: &mut Net<'_, Node>) {
    let mut stalled = std::mem::take(&mut node.waiting.stalled);
    stalled.retain(|&(conn, stall)| {
        let is_lost = |node: &Node, shard| {
            !node.engine.keyspace.is_leader(shard) || node.is_transferring(shard)
        };
        let is_over = match stall {
            Stall::Log(shard) => is_lost(node, shard) || node.engine.keyspace.can_execute(shard),
            Stall::Lease(shard) => is_lost(node, shard) || has_lease(node, net, shard),
            Stall::Commit => !is_overloaded(node),
            Stall::Turn => true,
        };
        if is_over {
            net.post(conn, Message::Resume);
        }
        !is_over && node.clients.get(conn).is_some()
    });
    node.waiting.stalled = stalled;
}

/// Evicts keys if the node exceeds `maxmemory`, a limited number at a time. Returns true if more have to follow. Their
/// removal is in the log, so that all replicas stay equal: each node evicts keys of the shards that it leads.
#[inline]
pub fn evict(node: &mut Node) -> bool {
    let excess = node.excess_bytes();
    node.memory.is_exhausted = excess > 0;
    excess > 0 && evict_bytes(node, excess) && node.excess_bytes() > 0
}

/// Whether `maxmemory` rejects a command that needs memory but has no keys. Evicts keys first.
pub fn is_out_of_memory(node: &mut Node) -> bool {
    evict(node);
    node.memory.is_exhausted
}

/// Returns true if it has evicted a key.
fn evict_bytes(node: &mut Node, bytes: usize) -> bool {
    let limit = node.config.options.memory;
    let can_write =
        !node.is_loading() && write_error(node, Space::Little).is_none() && !is_overloaded(node);
    let Some(eviction) = limit
        .eviction
        .filter(|_| can_write && node.waiting.pause.is_none())
    else {
        return false;
    };
    let (at_ms, candidates) = (node.engine.at_ms(), &mut node.memory.candidates);
    let Some(mut chosen) = candidates.choose(
        &node.engine.keyspace,
        eviction,
        limit.samples,
        (bytes, at_ms),
    ) else {
        return false;
    };
    node.memory.is_exhausted = false;
    chosen.retain(|(_, key)| !node.is_transferring(node.engine.keyspace.shard_of(key)));
    let event = match node.common_version() < EVICTION_VERSION {
        true => Event::Del,
        false => Event::Evicted,
    };
    for (db, key) in &chosen {
        let (engine, action) = (&mut node.engine, Action::Remove { event });
        let shard = engine.keyspace.shard_of(key);
        engine.keyspace.change(
            shard,
            &Change::One(Op {
                db: *db,
                key,
                action,
            }),
            at_ms,
            &mut engine.changes,
        );
        notifications::collect(node, Writer::NONE);
        if let Some(batch) = node.engine.hold(shard, 0, 0) {
            batch.held.notices.append(&mut node.listeners.notices);
        }
    }
    !chosen.is_empty()
}
