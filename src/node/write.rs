//! Commands that write: checked, latched and added to the next batch. [`answer`](super::answer) finishes them.

use std::cell::RefCell;

use crate::command::data::{Command, Many};
use crate::command::encode::{Change, Transaction};
use crate::command::id::CommandId;
use crate::command::spec::{CommandSpec, flag};
use crate::config::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use crate::disk::wal::PAYLOAD_BYTES_MAX;
use crate::engine::batches::{Changes, ChangesAnswer, PendingCommand, PendingWork};
use crate::engine::keyspace::Savepoint;
use crate::engine::proposal::{Proposal, Space, always_answers_ok, reads_before_write};
use crate::shard::Shard;
use crate::shard::section::ENTRY_BYTES_MAX;
use crate::slot;
use crate::testing::buggify::{self, Size};
use crate::wire::reply::ReplyFormat;
use crate::wire::request::{Args, OwnedArgs};

use super::blocking;
use super::client::ReplyMode;
use super::combine::{self, Combined};
use super::context::{Context, Flow};
use super::message::{FORWARDED, INNER, NO_TOUCH, Pending, SILENT, TIMED, Ticket};
use super::peers::{KEPT_REPLIES_VERSION, VERSION};
use super::script::{self, Call, Interruption, Surroundings};
use super::{Node, invalidation, slowlog};

/// Commands of one client that may be pending.
const PENDING_MAX: u32 = 4_096;
/// Bytes of their requests and replies, estimated.
const PENDING_BYTES_MAX: usize = 1 << 20;
/// Bytes that all clients may have proposed since the last batch; writers wait beyond.
const OPEN_BYTES_MAX: usize = 256 << 20;
/// Bytes that one command or transaction may propose: enough for the longest value, and for the proposals of others in
/// the same record.
const CHANGES_BYTES_MAX: usize = 640 << 20;
const _: () = assert!(
    CHANGES_BYTES_MAX + OPEN_BYTES_MAX + (slot::SLOTS as usize) * ENTRY_BYTES_MAX
        <= PAYLOAD_BYTES_MAX
        && VALUE_BYTES_MAX + 2 * KEY_BYTES_MAX < CHANGES_BYTES_MAX
);

/// The error of a write that finds no space.
pub const NO_SPACE_LEFT: &str =
    "NOSPACE there is no space on the disk for this write: it was not applied";
/// The error of writes that need space while the disk is full.
const DISK_FULL: &str = "NOSPACE the disk is full: writes are rejected until there is space; reads and deletes still work";
/// The error of writes that need space while a store can address no more.
const STORE_FULL: &str = "OOM a shard holds 31 GiB of keys and short values, which is the limit: delete keys, or use more shards";
/// The error of writes that need memory while the node uses more than `maxmemory`, and can evict no key.
const OUT_OF_MEMORY: &str = "OOM command not allowed when used memory > 'maxmemory'.";
/// The error of a command or transaction whose changes are too long.
const TOO_LONG: &str = "ERR the changes of one command or transaction take more than 640 MiB";
/// The error of a script that was stopped.
const SCRIPT_TOO_LONG: &str =
    "ERR the script was stopped because it ran too long: nothing was changed";
/// The error of writes while the node stops.
const STOPPING: &str = "ERR the node is stopping";

/// A queued command of a transaction.
pub struct Part<'q> {
    /// Its specification.
    pub spec: &'static CommandSpec,
    /// Its arguments.
    pub args: Args<'q>,
    /// Its database.
    pub db: u8,
    /// The parsed command, if it writes.
    pub command: Option<Command<'q>>,
    /// The script that it runs, or why it cannot.
    pub script: Option<Result<Call<'q>, String>>,
}

impl Part<'_> {
    /// Whether it may change keys.
    pub fn may_write(&self) -> bool {
        self.command.is_some() || self.script.is_some()
    }

    /// Whether it is a write to one key.
    fn is_single_write(&self) -> bool {
        matches!(self.command, Some(Command::One(_)))
    }

    /// Slots of its keys.
    fn slots(&self) -> Vec<u16> {
        match &self.script {
            Some(Ok(call)) => call.slots().collect(),
            _ => self.spec.slots(self.args).collect(),
        }
    }
}

impl Node {
    /// The version of the protocol between nodes that all members of the cluster speak.
    pub fn common_version(&self) -> u32 {
        let map = self.peers.as_ref().and_then(|peers| peers.map.as_ref());
        map.map_or(VERSION, |map| map.version)
    }

    /// Why writes that take this are rejected now.
    pub fn write_error(&self, space: Space) -> Option<&'static str> {
        if !self.lifecycle.stopping.accepts_writes() {
            return Some(STOPPING);
        }
        let log = &self.engine.log;
        match space {
            Space::Little => log.rejects_deletes().then_some(NO_SPACE_LEFT),
            Space::Memory if self.memory.is_exhausted => Some(OUT_OF_MEMORY),
            _ if self.engine.keyspace.is_full() => Some(STORE_FULL),
            _ => log.is_full().then_some(DISK_FULL),
        }
    }
}

/// Proposes a command outside of a transaction.
pub fn write(
    ctx: &mut Context<'_, '_, '_>,
    spec: &'static CommandSpec,
    command: &Command<'_>,
    args: Args<'_>,
) -> Flow {
    let is_latched = reads_before_write(command);
    // A command that has waited for elements has its place among the pending ones.
    let has_place = ctx.request.reserved.is_some();
    let pending = ctx.client().pending.count - u32::from(has_place);
    if !has_place && is_pipeline_full(ctx) || is_latched && pending > 0 {
        return Flow::Drain;
    }
    if let Some(text) = ctx.node.write_error(Space::of(spec, Some(command))) {
        return reject(ctx, text);
    }
    if is_overloaded(ctx) {
        return Flow::Locked;
    }
    if is_latched || !ctx.node.waiting.latches.is_empty() {
        let slots = spec.slots(args).collect();
        let (idle, free) = match is_latched {
            true => (slots, Vec::new()),
            false => (Vec::new(), slots),
        };
        if !latch(ctx, idle, &free) {
            return Flow::Locked;
        }
    }
    let repeated = blocking::repeat_reply(ctx, command);
    if let Some(flow) = repeated.or_else(|| blocking::wait_for_elements(ctx, spec, command, args)) {
        return flow;
    }
    let combined = match *command {
        Command::Many(Many::BitOp {
            operator, sources, ..
        }) => match combine::combine(ctx, operator, sources, || spec.slots(args).collect()) {
            Combined::Running => return Flow::Locked,
            Combined::Inline => None,
            Combined::Ready(combined) => Some(combined),
        },
        _ => None,
    };
    let is_many = matches!(command, Command::Many(_));
    let savepoint = is_many.then(|| ctx.node.engine.keyspace.savepoint());
    let only = ctx.forwarded.map(|forwarded| forwarded.shard);
    let at_ms = ctx.node.engine.at_ms();
    let proposal = Proposal::new(&mut ctx.node.engine.keyspace, at_ms, only);
    let mut work = proposal
        .with_combined(combined.as_deref())
        .add(ctx.db, command);
    blocking::keep_reply(ctx, &mut work);
    combined.into_iter().for_each(|bytes| ctx.net.free(bytes));
    if savepoint.is_some_and(|savepoint| roll_back_if_too_long(ctx.node, &savepoint)) {
        return reject(ctx, TOO_LONG);
    }
    let ack_on_leader = acks_on_leader(ctx) && always_answers_ok(command);
    let flags = flags(ctx);
    let command = pending_command(ctx, spec, args, flags, ack_on_leader, work);
    ctx.node.engine.batches.push(command);
    Flow::Pending
}

/// Answers a command that changes nothing later: after the pending writes of its client or shard if `follows_write`,
/// otherwise as soon as this node knows that it leads the shard.
pub fn read_later(
    ctx: &mut Context<'_, '_, '_>,
    spec: &'static CommandSpec,
    args: Args<'_>,
    follows_write: bool,
) -> Flow {
    if is_pipeline_full(ctx) {
        return Flow::Drain;
    }
    let flags = flags(ctx);
    let work = PendingWork::Run(Box::new(OwnedArgs::copy(args)));
    let bytes = reply_bytes(ctx, spec, args);
    let command = pending_command(ctx, spec, args, flags, false, work);
    if ctx.forwarded.is_none() {
        ctx.client().pending.bytes += bytes;
    }
    let batches = &mut ctx.node.engine.batches;
    match follows_write {
        true => batches.push(command),
        false => batches.push_read(command),
    }
    Flow::Pending
}

/// Proposes the commands of a transaction. No change to keys in the slots `watched` may be pending.
pub fn write_transaction(
    ctx: &mut Context<'_, '_, '_>,
    exec: &'static CommandSpec,
    parts: &[Part<'_>],
    watched: &[u16],
) -> Flow {
    let reads_first = |part: &Part<'_>| {
        part.script.is_some() || part.command.as_ref().is_some_and(reads_before_write)
    };
    let with_overlay = parts.iter().any(reads_first);
    if is_overloaded(ctx) {
        return Flow::Locked;
    }
    // Its first attempt may still be pending.
    let needs_idle = with_overlay || ctx.request.is_repeated;
    if needs_idle || !watched.is_empty() || !ctx.node.waiting.latches.is_empty() {
        let (mut idle, mut free) = (watched.to_vec(), Vec::new());
        let of_parts = if needs_idle { &mut idle } else { &mut free };
        for part in parts {
            of_parts.extend(part.slots());
        }
        if !latch(ctx, idle, &free) {
            return Flow::Locked;
        }
    }
    if let Some(reply) = kept_reply(ctx, parts) {
        ctx.reply.raw(&reply);
        return Flow::Continue;
    }
    let works = match propose_parts(ctx, parts, with_overlay) {
        Ok(works) => works,
        Err(reason) => {
            let slots = parts
                .iter()
                .flat_map(Part::slots)
                .chain(watched.iter().copied());
            return on_not_proposed(ctx, reason, slots.collect());
        }
    };
    let flags = flags(ctx) & !TIMED;
    let shard = ctx.forwarded.map_or(0, |forwarded| forwarded.shard);
    let work = PendingWork::Exec(parts.len());
    let command = pending_of_shard(ctx, exec, shard, (flags, None), false, work);
    ctx.node.engine.batches.push(command);
    for (part, work) in parts.iter().zip(works) {
        ctx.db = part.db;
        let command = pending_command(ctx, part.spec, part.args, flags | INNER, false, work);
        ctx.node.engine.batches.push(command);
    }
    Flow::Pending
}

/// The shard of a transaction with an id.
fn shard_of_parts(node: &Node, parts: &[Part<'_>]) -> u16 {
    let slot = parts.first().and_then(|part| part.slots().first().copied());
    slot::shard_of(slot.unwrap_or_default(), node.engine.keyspace.count())
}

/// The reply to a transaction that was executed before.
fn kept_reply(ctx: &Context<'_, '_, '_>, parts: &[Part<'_>]) -> Option<Vec<u8>> {
    let id = ctx.request.id?;
    let shard = shard_of_parts(ctx.node, parts);
    let store = ctx.node.engine.keyspace.shard(shard).store();
    store.kept_reply(id).map(<[u8]>::to_vec)
}

/// Runs a script outside of a transaction and adds its changes to the next batch.
pub fn write_script(
    ctx: &mut Context<'_, '_, '_>,
    spec: &'static CommandSpec,
    args: Args<'_>,
    call: Call<'_>,
) -> Flow {
    let shard = call.shard;
    let part = Part {
        spec,
        args,
        db: ctx.db,
        command: None,
        script: Some(Ok(call)),
    };
    if is_pipeline_full(ctx) {
        return Flow::Drain;
    }
    if is_overloaded(ctx) {
        return Flow::Locked;
    }
    if !latch(ctx, part.slots(), &[]) {
        return wait_for_keys(ctx);
    }
    let work = match propose_parts(ctx, std::slice::from_ref(&part), true) {
        Ok(works) => works.into_iter().next().unwrap_or(PendingWork::Exec(0)),
        Err(reason) => return on_not_proposed(ctx, reason, part.slots()),
    };
    let flags = flags(ctx);
    let typed = (flags & TIMED != 0).then(|| Box::new(slowlog::shorten(part.args)));
    let shard = shard.unwrap_or_default();
    let command = pending_of_shard(ctx, part.spec, shard, (flags, typed), false, work);
    ctx.node.engine.batches.push(command);
    Flow::Pending
}

/// Why nothing was proposed.
enum NotProposed {
    /// The changes are too long.
    TooLong,
    /// A script was interrupted.
    Interrupted(Interruption),
}

/// Answers a transaction or a script that was not proposed, or lets it wait for these slots and those that it uses.
fn on_not_proposed(
    ctx: &mut Context<'_, '_, '_>,
    reason: NotProposed,
    mut slots: Vec<u16>,
) -> Flow {
    match reason {
        NotProposed::TooLong => reject(ctx, TOO_LONG),
        NotProposed::Interrupted(Interruption::TooLong) => reject(ctx, SCRIPT_TOO_LONG),
        NotProposed::Interrupted(Interruption::Busy(used)) => {
            slots.extend(used);
            let holder = ctx.latch_holder();
            ctx.node.waiting.latches.wait(holder, slots);
            wait_for_keys(ctx)
        }
    }
}

/// Lets a command wait for its latches. Those of a client with pending commands are most often held by these.
fn wait_for_keys(ctx: &mut Context<'_, '_, '_>) -> Flow {
    match ctx.client().pending.count {
        0 => Flow::Locked,
        _ => Flow::Drain,
    }
}

/// Proposes the changes of a transaction or a script.
///
/// # Errors
/// Nothing is proposed.
fn propose_parts(
    ctx: &mut Context<'_, '_, '_>,
    parts: &[Part<'_>],
    with_overlay: bool,
) -> Result<Vec<PendingWork>, NotProposed> {
    let write_errors = Space::ALL.map(|space| ctx.node.write_error(space));
    let (holder, random) = (ctx.latch_holder(), ctx.net.random());
    let has_pending = ctx.forwarded.is_none() && ctx.client().pending.count > 0;
    let common_version = ctx.node.common_version();
    let savepoint = ctx.node.engine.keyspace.savepoint();
    propose_kept_reply(ctx, parts);
    let time_max = script::time_max(ctx.node.is_clustered());
    let (node, net) = (&mut *ctx.node, RefCell::new(&mut *ctx.net));
    let engine = &mut node.engine;
    let (time, at_ms, seed) = (engine.time(), engine.at_ms(), engine.hash_seed());
    let only = ctx.forwarded.map(|forwarded| forwarded.shard);
    let mut proposal = Proposal::new(&mut engine.keyspace, at_ms, only);
    if with_overlay {
        proposal = proposal.with_overlay(seed);
    }
    let scripts = &mut node.scripts;
    let around = Surroundings {
        batches: &engine.batches,
        latches: &node.waiting.latches,
        holder,
        write_errors,
        time,
        random,
        format: ctx.reply.format(),
        common_version,
        databases: node.config.options.databases,
        has_pending,
        clock: &|| net.borrow_mut().clock(),
        time_max,
    };
    let (mut works, mut read) = (Vec::with_capacity(parts.len()), Vec::new());
    for part in parts {
        let work = match (&part.command, &part.script) {
            (Some(command), _) => Ok(proposal.add(part.db, command)),
            (None, Some(Ok(call))) => {
                let executed = script::execute(scripts, &around, &mut proposal, call, part.db);
                executed.map(|(work, has_read)| {
                    read.extend(has_read.then_some(call.keys));
                    work
                })
            }
            (None, Some(Err(text))) => Ok(PendingWork::Changes(Box::new(Changes {
                slots: Vec::new(),
                answer: ChangesAnswer::Error(text.clone()),
                kept: None,
            }))),
            (None, None) => Ok(PendingWork::Run(Box::new(OwnedArgs::copy(part.args)))),
        };
        let is_too_long = proposal.open_bytes() - savepoint.bytes > CHANGES_BYTES_MAX;
        let reason = match work {
            Err(interruption) => NotProposed::Interrupted(interruption),
            Ok(_) if is_too_long => NotProposed::TooLong,
            Ok(work) => {
                works.push(work);
                continue;
            }
        };
        drop(proposal);
        engine.keyspace.rollback_to(&savepoint);
        return Err(reason);
    }
    drop(proposal);
    let note = |keys: Args<'_>| invalidation::on_read(ctx.node, ctx.conn, keys.iter());
    read.into_iter().for_each(note);
    Ok(works)
}

/// If a transaction has an id, proposes that the replicas keep its reply.
fn propose_kept_reply(ctx: &mut Context<'_, '_, '_>, parts: &[Part<'_>]) {
    if let Some(id) = ctx.request.id
        && ctx.node.common_version() >= KEPT_REPLIES_VERSION
        && parts.iter().all(Part::is_single_write)
    {
        let change = Change::Transaction(Transaction {
            id,
            is_resp3: ctx.reply.format() == ReplyFormat::Resp3,
            count: parts.len() as u64,
        });
        let shard = shard_of_parts(ctx.node, parts);
        (ctx.node.engine.keyspace).propose_change(Some(shard), &change);
    }
}

/// Rejects a write, after the pending replies of its client.
pub fn reject(ctx: &mut Context<'_, '_, '_>, text: &str) -> Flow {
    if ctx.client().pending.count > u32::from(ctx.request.reserved.is_some()) {
        return Flow::Drain;
    }
    ctx.error(text)
}

/// Whether all clients together have proposed so much that this one has to wait for the next batch.
fn is_overloaded(ctx: &mut Context<'_, '_, '_>) -> bool {
    let is_overloaded = ctx.node.engine.keyspace.open_bytes() > OPEN_BYTES_MAX;
    if is_overloaded {
        let holder = ctx.latch_holder();
        ctx.node.waiting.latches.wait(holder, Vec::new());
    }
    is_overloaded
}

fn roll_back_if_too_long(node: &mut Node, savepoint: &Savepoint) -> bool {
    let keyspace = &mut node.engine.keyspace;
    let is_too_long = keyspace.open_bytes() - savepoint.bytes > CHANGES_BYTES_MAX;
    if is_too_long {
        keyspace.rollback_to(savepoint);
    }
    is_too_long
}

/// Whether as many replies of this client are pending as is allowed.
pub fn is_pipeline_full(ctx: &mut Context<'_, '_, '_>) -> bool {
    let pending = &ctx.client().pending;
    let count_max = buggify::size(Size::PendingReplies, PENDING_MAX as usize);
    pending.count as usize >= count_max || pending.bytes >= PENDING_BYTES_MAX
}

/// Estimates the reply to a read in bytes. Nothing checks whether the client keeps up with replies from a batch, so
/// that there must not be many long ones.
fn reply_bytes(ctx: &mut Context<'_, '_, '_>, spec: &CommandSpec, args: Args<'_>) -> usize {
    let longest = ctx.client().pending.longest;
    let engine = &ctx.node.engine;
    let value_bytes = |at: usize| {
        let key = args.at(at);
        let entry = engine.keyspace.lookup(ctx.db, key, engine.at_ms());
        let bytes = entry.map_or(0, |entry| entry.value.len());
        match engine.batches.is_idle(slot::of_key(key)) {
            true => bytes,
            false => bytes.max(longest),
        }
    };
    match spec.id {
        CommandId::Keys | CommandId::Scan => PENDING_BYTES_MAX,
        _ => spec.keys.positions(args).map(value_bytes).sum(),
    }
}

/// Whether the present command may run now: this node knows the keys in the slots `idle`, no change to them is pending,
/// and no earlier command has reserved these or the slots `free`. If not, it waits and reserves the slots `idle`.
fn latch(ctx: &mut Context<'_, '_, '_>, idle: Vec<u16>, free: &[u16]) -> bool {
    let holder = ctx.latch_holder();
    let (latches, batches) = (&mut ctx.node.waiting.latches, &ctx.node.engine.batches);
    let is_free = |&slot: &u16| !latches.is_reserved(slot, holder);
    let keyspace = &ctx.node.engine.keyspace;
    let is_known = |&slot: &u16| {
        let shards = match slot {
            slot::ALL => 0..keyspace.count(),
            slot => {
                let shard = slot::shard_of(slot, keyspace.count());
                shard..shard + 1
            }
        };
        let mut shards = shards.map(|shard| keyspace.shard(shard));
        shards.all(Shard::has_earlier_terms)
    };
    let is_idle = |slot: &u16| batches.is_idle(*slot) && is_known(slot);
    let may_run = idle.iter().all(is_idle) && idle.iter().chain(free).all(is_free);
    if !may_run {
        latches.wait(holder, idle);
    }
    may_run
}

/// Whether the client waits for the leader only.
fn acks_on_leader(ctx: &mut Context<'_, '_, '_>) -> bool {
    match ctx.forwarded {
        Some(forwarded) => forwarded.ack_on_leader,
        None => ctx.node.engine.batches.is_split() && ctx.client().modes.ack_on_leader,
    }
}

fn flags(ctx: &mut Context<'_, '_, '_>) -> u8 {
    let set = |flag: u8, is_set: bool| if is_set { flag } else { 0 };
    if let Some(forwarded) = ctx.forwarded {
        return FORWARDED | set(NO_TOUCH, forwarded.no_touch);
    }
    let is_timed = ctx.request.is_timed;
    let modes = &ctx.client().modes;
    set(TIMED, is_timed)
        | set(SILENT, modes.replies != ReplyMode::On)
        | set(NO_TOUCH, modes.no_touch)
}

/// Reserves the place of the reply to a command, which `work` will write.
fn pending_command(
    ctx: &mut Context<'_, '_, '_>,
    spec: &'static CommandSpec,
    args: Args<'_>,
    flags: u8,
    ack_on_leader: bool,
    work: PendingWork,
) -> Pending {
    let typed = (flags & TIMED != 0).then(|| Box::new(slowlog::shorten(args)));
    let shard = shard_of(ctx, spec, args);
    pending_of_shard(ctx, spec, shard, (flags, typed), ack_on_leader, work)
}

/// The shard of a forwarded command, or of the first key. It matters only where each shard has its lane.
fn shard_of(ctx: &Context<'_, '_, '_>, spec: &CommandSpec, args: Args<'_>) -> u16 {
    let engine = &ctx.node.engine;
    match ctx.forwarded {
        Some(forwarded) => forwarded.shard,
        None if !engine.batches.is_split() => 0,
        None => {
            let key = spec.keys.positions(args).next();
            key.map_or(0, |at| engine.keyspace.shard_of(args.at(at)))
        }
    }
}

fn pending_of_shard(
    ctx: &mut Context<'_, '_, '_>,
    spec: &'static CommandSpec,
    shard: u16,
    (flags, args): (u8, Option<Box<OwnedArgs>>),
    ack_on_leader: bool,
    work: PendingWork,
) -> Pending {
    let bytes = std::mem::take(&mut ctx.request.bytes);
    let format = ctx.reply.format();
    let number = match ctx.forwarded {
        Some(forwarded) => forwarded.id,
        None if let Some(reply) = ctx.request.reserved.take() => reply.number,
        None => {
            let pending = &mut ctx.client().pending;
            pending.count += 1;
            pending.has_writes |= !spec.is(flag::READONLY);
            pending.bytes += bytes;
            pending.longest = pending.longest.max(bytes);
            match flags & INNER {
                0 => pending.queue.assign(),
                _ => 0,
            }
        }
    };
    PendingCommand {
        shard,
        work,
        ack_on_leader,
        ticket: Ticket {
            conn: ctx.conn,
            number,
            format,
            command: spec.id,
            db: ctx.db,
            flags,
            args,
        },
    }
}
