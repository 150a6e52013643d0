//! Admission: leadership, memory and log space are settled before the first write of a unit.
//!
//! A unit that is not admitted yet has done nothing. It [waits](crate::node::waits), and runs again.
//! `maxmemory` gates the start of a unit only. The [hard limits](limit_error) also end it, and undo all of it.

use crate::catalog::standby::SOURCE_FENCED;
use crate::command::id::CommandId;
use crate::command::spec::{CommandSpec, flag};
use crate::config::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use crate::disk::wal::PAYLOAD_BYTES_MAX;
use crate::features::eviction::{self, evict};
use crate::features::loans::state::Lack;
use crate::features::search::long_documents::{self, OVERSIZED, WORDS_DO_NOT_FIT};
use crate::features::tiering::spills;
use crate::node::context::{Context, Flow, Request};
use crate::node::peers::condition::Shortage;
use crate::node::peers::messages::Attempt;
use crate::node::stats::tally::Tally;
use crate::node::waits::Reason;
use crate::node::{Listeners, Memory, Node, Waiting};
use crate::order::outcome::{Failure, Refusal};
use crate::reactor::net::Net;
use crate::reactor::timer::Nanos;
use crate::shard::section::ENTRY_BYTES_MAX;
use crate::slot;
use crate::store::indexing::admission::Misfit;
use crate::store::working;
use crate::wire::reply::{NO_MEMORY_LEFT, encoded};

use super::overload::{UNCOMMITTED_BYTES_MAX, is_overloaded};
use super::sizes::{LONG_BYTES, Limits, REPLICAS_LACK_MEMORY};
use super::{demands, once, shortage};

/// Bytes that one unit may log: enough for the longest value, and for the units before it in the same record.
const CHANGES_BYTES_MAX: usize = 640 << 20;
const _: () = assert!(
    CHANGES_BYTES_MAX + UNCOMMITTED_BYTES_MAX + (slot::SLOTS as usize) * ENTRY_BYTES_MAX
        <= PAYLOAD_BYTES_MAX
        && VALUE_BYTES_MAX + 2 * KEY_BYTES_MAX < CHANGES_BYTES_MAX
);
/// Bytes that a full node always logs for one transaction.
const LOGGED_BYTES_MIN: u64 = 4 << 10;
/// How long reads wait for a lease.
const LEASELESS_NANOS_MAX: Nanos = 10_000_000_000;
/// A read that waits asks for the lease at every tick. After a longer pause, none has waited.
const ASKING_NANOS_MAX: Nanos = 1_000_000_000;

/// The error of reads on a leader whose followers answer too late.
const NO_LEASE: &str = "CLUSTERDOWN the other replicas do not confirm the leader in time: the command was not executed";
/// The error of a write that finds no space.
pub const NO_SPACE_LEFT: Failure<'_> = Failure::refused(
    Refusal::NoSpace,
    "NOSPACE there is no space on the disk for this write: it was not applied",
);
/// The error of writes that need space while the disk is full.
const DISK_FULL: &str = "NOSPACE the disk is full: writes are rejected until there is space; reads and deletes still work";
/// The error of writes that need space while a store can address no more.
const STORE_FULL: &str = "OOM a shard holds 31 GiB of keys and short values, which is the limit: delete keys, or use more shards";
/// The error of writes that need memory while the node uses more than `maxmemory`, and can evict no key.
pub const OUT_OF_MEMORY: &str = "OOM command not allowed when used memory > 'maxmemory'.";
/// The error of writes for which no majority of a shard's replicas has the disk space.
const REPLICAS_LACK_SPACE: &str =
    "NOSPACE the disks of other nodes are full: writes are rejected until there is space";
/// The error of a unit whose changes are too long.
const TOO_LONG: &str = "ERR the changes of one command or transaction take more than 640 MiB";
/// The error of writes while the node stops.
pub const STOPPING: Failure<'_> = Failure::unavailable("ERR the node is stopping");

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
    /// Whether it has a script that may write.
    pub has_script: bool,
    /// Whether it has a script whose flags do not allow it to begin above `maxmemory`.
    pub denies_oom: bool,
    /// Whether it cannot run on the committed state.
    pub sees_latest: bool,
    /// Whether it reads keys that it does not name.
    pub reads_other_keys: bool,
    /// Whether it continues what an admitted unit has begun, and so waits for neither a pause nor a commit.
    pub is_due: bool,
    /// Whether it runs through the [gate](crate::features::loans::gate) of loans, which can refer it to `main`.
    pub is_gated: bool,
    /// Whether it runs on borrowed keys.
    pub borrows: bool,
}

impl Needs {
    /// What a read of the latest state needs.
    pub const LATEST: Needs = Needs {
        may_write: false,
        space: None,
        has_script: false,
        denies_oom: false,
        sees_latest: true,
        reads_other_keys: false,
        is_due: false,
        is_gated: false,
        borrows: false,
    };
    /// What a write of the node itself needs. No limit rejects it.
    pub const DUE: Needs = Needs {
        may_write: true,
        is_due: true,
        ..Needs::LATEST
    };

    /// Whether a cache may evict for it. The lenders of a unit would keep their keys locked during that wait.
    pub(super) fn may_await_room(self) -> bool {
        (self.space.is_some() || self.has_script) && !self.is_due && !self.borrows
    }

    /// What two commands of a transaction need together.
    pub fn and(self, other: Needs) -> Needs {
        Needs {
            may_write: self.may_write || other.may_write,
            space: self.space.max(other.space),
            has_script: self.has_script || other.has_script,
            denies_oom: self.denies_oom || other.denies_oom,
            sees_latest: self.sees_latest || other.sees_latest,
            reads_other_keys: self.reads_other_keys || other.reads_other_keys,
            is_due: self.is_due && other.is_due,
            ..self
        }
    }
}

/// Why writes to a shard that take this are rejected now.
#[inline]
pub fn write_error(node: &Node, shard: u16, space: Space, lack: Lack) -> Option<Failure<'static>> {
    if !node.lifecycle.stopping.accepts_writes() {
        return Some(STOPPING);
    }
    shortage_error(node, shard, space, lack).map(Failure::failed)
}

/// The error if a shard lacks the memory or the disk space for writes that take this.
#[inline]
fn shortage_error(node: &Node, shard: u16, space: Space, lack: Lack) -> Option<&'static str> {
    let log = &node.engine.log;
    match space {
        Space::Little => log.rejects_deletes().then_some(NO_SPACE_LEFT.text),
        Space::Memory if is_exhausted(node, shard, lack) => Some(OUT_OF_MEMORY),
        Space::Memory
            if has_exceeded_memory(node)
                || node.memory.hard_limit.own.is_overdue && lacks_memory(&node.memory) =>
        {
            Some(NO_MEMORY_LEFT)
        }
        _ if node.engine.keyspace.is_full() => Some(STORE_FULL),
        _ if node.is_disk_full() || lack.space => Some(DISK_FULL),
        _ => match node.cluster.peers()?.conditions.shortages.get(&shard)? {
            Shortage::Disk => Some(REPLICAS_LACK_SPACE),
            Shortage::Memory => (space == Space::Memory).then_some(REPLICAS_LACK_MEMORY),
        },
    }
}

/// Why a unit is rejected now.
#[inline]
pub fn refusal(node: &Node, shard: u16, needs: Needs, lack: Lack) -> Option<Failure<'static>> {
    // A script must not get this error from a command: it would be its result, which no other node changes.
    if needs.may_write && !node.lifecycle.stopping.accepts_writes() && !needs.is_due {
        return Some(STOPPING);
    }
    // The leader decides, because a write may have been queued or forwarded before the fence.
    if node.catalog.is_fenced && needs.space.is_some() {
        return Some(Failure::failed(SOURCE_FENCED));
    }
    let of_script = (needs.denies_oom && is_exhausted(node, shard, lack))
        .then_some(Failure::failed(OUT_OF_MEMORY));
    needs
        .space
        .and_then(|space| write_error(node, shard, space, lack))
        .or(of_script)
}

/// Whether this node, a follower of the shard, or a lender of the present unit, exceeds `maxmemory`.
#[inline]
fn is_exhausted(node: &Node, shard: u16, lack: Lack) -> bool {
    lack.memory
        || (node.memory.is_exhausted || eviction::has_full_follower(node, shard))
            && !lack.is_decisive
}

/// Whether the process has only its reserve of memory left.
#[inline]
fn lacks_memory(memory: &Memory) -> bool {
    memory.account.room() < 0
}

/// Whether a unit has taken memory that the process cannot keep. Evictions give the reserve back after the unit.
#[inline(always)]
fn has_exceeded_memory(node: &Node) -> bool {
    lacks_memory(&node.memory) && !shortage::can_restore_reserve(node)
}

/// Whether writes that need memory wait until keys are evicted, or values are spilled or moved.
#[inline]
pub(super) fn awaits_memory(node: &Node, shard: u16) -> bool {
    eviction::is_behind(node) || spills::is_behind(node) || shortage::awaits_room(node, shard)
}

/// The error of a request of so many bytes, if this node or another one lacks the memory for it.
pub fn length_error(node: &Node, bytes: usize) -> Option<&'static str> {
    Limits::of(node).length_error(bytes)
}

/// The error that ends a transaction or a script: its last command has lacked memory, or the undo records of all its
/// commands have used up what the process can spare.
pub fn part_error(ctx: &mut Context<'_, '_, '_>) -> Option<&'static str> {
    if ctx.reply.take_lack_of_memory() {
        return Some(NO_MEMORY_LEFT);
    }
    let is_long = ctx.node.engine.keyspace.logged() - ctx.logged > LOGGED_BYTES_MIN;
    (is_long && ctx.node.memory.account.spare() < 0).then(|| working::refuse(0))
}

/// The hard limit that the present unit has exceeded, after it has run a command that takes this.
pub fn limit_error(ctx: &Context<'_, '_, '_>, space: Space) -> Option<&'static str> {
    let logged = ctx.node.engine.keyspace.logged() - ctx.logged;
    match logged as usize {
        bytes if bytes > CHANGES_BYTES_MAX => Some(TOO_LONG),
        1.. if ctx.reply.is_over_limit() && ctx.reply.has_lowered_limit() => Some(NO_MEMORY_LEFT),
        bytes @ 1.. if space == Space::Memory && has_exceeded_memory(ctx.node) => {
            Some(working::refuse(2 * bytes))
        }
        // The changes are copied twice on their way to the disk.
        bytes if bytes > LONG_BYTES && space > Space::Little => {
            (2 * bytes > ctx.node.memory.account.spare_bytes()).then(|| working::refuse(2 * bytes))
        }
        _ => None,
    }
}

/// The error of a unit that has ended, if it has written a long document that an index cannot take.
#[inline]
pub fn index_error(ctx: &mut Context<'_, '_, '_>, needs: Needs) -> Option<&'static str> {
    // The commands of a script are not known in advance.
    let only_deletes = needs.space == Some(Space::Little) && !needs.has_script;
    let may_add = needs.may_write && !needs.is_due && !only_deletes;
    if !may_add || !ctx.node.engine.keyspace.has_long_writes() {
        return None;
    }
    let room = long_documents::room(Limits::of(ctx.node));
    let keyspace = &mut ctx.node.engine.keyspace;
    let promised = ctx.net.keep_alive_during(|| keyspace.promise_room(room));
    let Misfit::Memory(lacking) = promised.err()? else {
        return Some(OVERSIZED);
    };
    working::refuse(lacking + ctx.node.memory.account.spare_bytes());
    ctx.reply.set_lack_of_memory();
    Some(WORDS_DO_NOT_FIT)
}

/// The error of a unit whose messages, which are held until its end, exhaust the memory.
pub fn message_error(listeners: &Listeners, memory: &Memory) -> Option<&'static str> {
    let has_many = listeners.notices.len() > 1;
    (has_many && memory.account.spare() < 0).then_some(NO_MEMORY_LEFT)
}

/// Whether no other node can have led the shard since the present request has arrived. If not, the lease is renewed.
#[inline]
pub fn has_lease(node: &mut Node, net: &Net<'_, Node>, shard: u16) -> bool {
    if !node.engine.batches.is_split() {
        return true;
    }
    let now = net.now().max(node.metrics.clock());
    let clocks = node.engine.clocks(now);
    let (can_read, leaseless) = (
        node.engine.keyspace.can_read(shard, clocks),
        &mut node.waiting.leaseless,
    );
    if !can_read {
        let time = leaseless.entry(shard).or_insert(now..now);
        let has_paused = now.saturating_sub(time.end) > ASKING_NANOS_MAX;
        *time = if has_paused { now } else { time.start }..now;
    } else if !leaseless.is_empty() {
        leaseless.remove(&shard);
    }
    can_read
}

/// Whether reads have waited too long for the lease that [`has_lease`] has just missed.
pub(super) fn is_lease_overdue(waiting: &Waiting, shard: u16) -> bool {
    let time = waiting.leaseless.get(&shard);
    time.is_some_and(|time| time.end.saturating_sub(time.start) > LEASELESS_NANOS_MAX)
}

/// Whether a write waits for the lease because it is repeated. Without a number its `NOSPACE` is not committed, and
/// would be wrong if a later leader had executed an earlier attempt.
#[inline]
fn awaits_lease(node: &mut Node, net: &Net<'_, Node>, request: &Request, shard: u16) -> bool {
    request.is_repeated
        && request.tally != Tally::Again
        && !has_lease(node, net, shard)
        && !is_lease_overdue(&node.waiting, shard)
}

/// Whether the promotion of a standby may have fenced this cluster, although the node has not learned of it yet.
#[inline]
fn may_be_fenced(node: &Node) -> bool {
    !node.catalog.standby_reports.is_empty() && !node.has_current_catalog()
}

/// Lets a unit for a shard that this node leads wait, if it has to. Evicts keys for one that may write.
#[inline]
pub fn wait(ctx: &mut Context<'_, '_, '_>, shard: u16, needs: Needs) -> Option<Flow> {
    let node = &mut *ctx.node;
    if let Some(pause) = node.waiting.pause
        && (pause.includes_reads || needs.may_write)
        && !needs.is_due
        && ctx.request.attempt != Attempt::Withdraw
    {
        return Some(Flow::Waits(Reason::Pause));
    }
    let reason = match needs.may_write {
        false if ctx.request.id.is_some() && !node.engine.keyspace.can_execute(shard) => {
            Reason::Log(shard)
        }
        false if needs.is_due || has_lease(node, ctx.net, shard) => return None,
        false if is_lease_overdue(&node.waiting, shard) => {
            let error = encoded(ctx.reply.format(), |it| it.error(NO_LEASE));
            once::keep_error(node, shard, ctx.request.id, &error);
            return Some(ctx.fail(Failure::failed(NO_LEASE)));
        }
        false => Reason::Lease(shard),
        true if node.engine.batches.is_split() && !node.engine.keyspace.can_execute(shard) => {
            Reason::Log(shard)
        }
        true if needs.is_due => {
            if needs.space == Some(Space::Memory) {
                evict(node);
            }
            return None;
        }
        true if may_be_fenced(node) => Reason::Catalog,
        true if awaits_lease(node, ctx.net, &ctx.request, shard) => Reason::Lease(shard),
        // A blocked command runs again at ticks, at which other writers may always have taken the room.
        true if is_overloaded(node) && ctx.request.tally != Tally::Again => Reason::Commit,
        true if evict(node) && needs.space != Some(Space::Little) => Reason::Eviction,
        true if awaits_memory(node, shard) && needs.space != Some(Space::Little) => {
            node.memory.hard_limit.is_awaited = true;
            Reason::Memory(shard)
        }
        true if !node.waiting.requests.carried.is_empty() => return demands::wait(ctx),
        true => return None,
    };
    Some(Flow::Waits(reason))
}
