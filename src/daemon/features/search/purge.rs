//! `FT.DROPINDEX … DD` outside of transactions and scripts.
//!
//! The request waits in `main`, while the leader of each shard *purges* its documents: it deletes a slice in each turn,
//! as it evicts keys. When few are left, the request runs as in a transaction, and deletes these and the definition.
//!
//! The log has only ordinary deletions. A purge stops unless the request keeps asking for it, and the repetition of the
//! request continues it after a failover. A [note](once::keep_note) before the first deletion has the fingerprint of
//! the index, so that a repetition never deletes the documents of another one.
//!
//! A late message must not purge a new index of the same name. So the first `PURGE` only returns a token for the
//! current definition. `main` sends that back if it still has its lease, and the request has not ended.

use std::sync::Arc;

use marline_indexes::search::catalog::Revision;
use marline_indexes::search::definition::Definition;

use super::in_unit::has_begun_another;
use super::indexes::{Dropping, INTERRUPTED, Purge};
use super::{access, room};
use crate::command::codec::Encoded;
use crate::command::encode::Change;
use crate::command::op::{Action, Op};
use crate::command::ranges::MAIN;
use crate::exec::overload::is_overloaded;
use crate::exec::unit::{Unit, Work};
use crate::exec::{admit, once, run};
use crate::features::eviction;
use crate::features::loans::{gate, poll};
use crate::node::Node;
use crate::node::clients::ticket::Origin;
use crate::node::context::{Context, Flow};
use crate::node::peers::gathering::Topic;
use crate::node::peers::messages::Message;
use crate::node::pubsub::notifications;
use crate::node::waits::Reason;
use crate::reactor::net::Net;
use crate::reactor::timer::Nanos;
use crate::wire::request::{Args, OwnedArgs};

/// The documents of a shard that are left to the last unit.
const LEFT_MAX: usize = 256;
/// The passes over all keys, if other clients keep adding documents.
const PASSES_MAX: u8 = 8;
/// The time for which a request lets a purge run.
const RUN_NANOS: Nanos = 500_000_000;
/// The time without a request after which a purge is forgotten.
const KEPT_NANOS: Nanos = 5_000_000_000;
/// The time after the last pass in which a request waits for the builds of long documents.
const BUILD_NANOS: Nanos = 10_000_000_000;
/// The first byte of the response to PURGE. The token follows, or 0 if few documents are left.
const ANSWERED: u8 = b'P';

/// Lets a request that deletes many documents wait until few are left.
#[cold]
pub fn wait(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>) -> Option<Flow> {
    let Work::Command(args, _) = unit.work else {
        return None;
    };
    // The next leader continues a purge by the number of its request.
    let is_forwarded = (ctx.request.ticket).is_some_and(|it| it.origin == Origin::Peer);
    if ctx.node.cluster.is_some() && ctx.request.id.is_none() && !is_forwarded {
        return Some(Flow::Waits(Reason::Number));
    }
    if !ctx.can_stall() || ctx.progress.as_ref().is_some_and(|it| it.is_purged) {
        return None;
    }
    let (requester, carried) = (ctx.requester(), &mut ctx.node.waiting.requests.carried);
    let earlier = match &mut ctx.progress {
        Some(progress) => progress.dropping.take(),
        None => (carried.get_mut(&requester)).and_then(|it| it.dropping.take()),
    };
    let earlier = earlier.filter(|it| (it.db, &*it.name) == (ctx.db, args.at(1)));
    let (definition, now) = (subject(ctx, unit, args), ctx.net.now());
    let mut state = match earlier {
        Some(state) => state,
        None => Box::new(Dropping {
            db: ctx.db,
            name: args.at(1).into(),
            definition: Arc::downgrade(definition.as_ref()?),
            tokens: Vec::new(),
            asked_at: now,
            noted_by: None,
            has_begun: false,
            has_failed: false,
        }),
    };
    state.has_failed |= definition.as_ref().is_some_and(|it| {
        Arc::as_ptr(it) != state.definition.as_ptr() || has_begun_another(ctx, it)
    });
    let flow = match definition.filter(|_| !state.has_failed) {
        Some(definition) => ask_all(ctx, &mut state, &definition),
        // No key may be deleted after the error.
        None if now < state.asked_at + 2 * RUN_NANOS => Some(Flow::Waits(Reason::Purge)),
        None if state.has_failed => {
            return Some(run::effect(ctx, unit.spec.id, MAIN, |ctx| {
                _ = ctx.error(INTERRUPTED);
            }));
        }
        None => return None,
    };
    match &mut ctx.progress {
        Some(progress) => progress.dropping = Some(state),
        None if flow.is_none() => {}
        None => {
            let carried = ctx.node.waiting.requests.carried.entry(requester);
            carried.or_default().dropping = Some(state);
        }
    }
    flow
}

/// The index whose documents a request would delete, if it ran now.
fn subject(ctx: &Context<'_, '_, '_>, unit: &Unit<'_>, args: Args<'_>) -> Option<Arc<Definition>> {
    let catalog = ctx.node.engine.keyspace.shard(MAIN).store().catalog(ctx.db);
    let Ok(Revision::Drop(definition, true)) = catalog.admit(args) else {
        return None;
    };
    let runs = access::permit(ctx, unit.spec, args).allows(&definition.prefixes, true)
        && !gate::is_decided(ctx, unit, MAIN)
        && once::overtaken_error(ctx, unit.spec.id, MAIN).is_none()
        && admit::refusal(ctx.node, MAIN, unit.needs, ctx.request.lack).is_none();
    runs.then_some(definition)
}

/// Notes the index of the present request. Returns whether that is committed.
fn note(ctx: &mut Context<'_, '_, '_>, state: &mut Dropping, definition: &Definition) -> bool {
    if ctx.request.id.is_some() && once::note(ctx, MAIN).is_none() {
        let mut note = OwnedArgs::default();
        note.push(&definition.fingerprint().to_le_bytes());
        once::keep_note(ctx, MAIN, note.args());
        state.noted_by = None;
        return false;
    }
    let main = ctx.node.engine.keyspace.shard(MAIN);
    let last = main.last_index() + u64::from(main.has_open_entry());
    main.applied().index >= last.min(*state.noted_by.get_or_insert(last))
}

/// Continues the purges of all shards. `None`: they have few documents left.
fn ask_all(
    ctx: &mut Context<'_, '_, '_>,
    state: &mut Dropping,
    definition: &Definition,
) -> Option<Flow> {
    let name = &definition.name;
    let (is_alone, mut is_done) = (ctx.node.cluster.is_none(), true);
    let own_shards = if is_alone {
        ctx.node.engine.keyspace.count()
    } else {
        1
    };
    state.asked_at = ctx.net.now();
    for shard in 0..own_shards {
        is_done &= request(ctx, shard, name, None) == 0;
    }
    let has_lenders = state.tokens.iter().any(|&it| it != 0);
    state.has_begun |= !is_done || has_lenders;
    // The deletions of `main` follow the note in its log. Those of lenders wait for its commit.
    if state.has_begun && !note(ctx, state, definition) && has_lenders {
        return Some(Flow::Waits(Reason::Purge));
    }
    if !is_alone && ctx.node.engine.owners().shards() > 1 && ctx.progress.is_some() {
        match ask_lenders(ctx, state, name) {
            Ok(are_done) => is_done &= are_done,
            Err(flow) => return Some(flow),
        }
    }
    ctx.progress
        .iter_mut()
        .for_each(|it| it.is_purged = is_done);
    (!is_done).then_some(Flow::Waits(Reason::Purge))
}

/// Whether the other shards have few documents left.
fn ask_lenders(
    ctx: &mut Context<'_, '_, '_>,
    state: &mut Dropping,
    name: &[u8],
) -> Result<bool, Flow> {
    if !admit::has_lease(ctx.node, ctx.net, MAIN) {
        return Ok(false);
    }
    let shards = ctx.node.engine.owners().shards();
    let questions = || {
        let all = (MAIN + 1..shards).zip(state.tokens.iter().copied().chain(std::iter::repeat(0)));
        all.map(|(shard, token)| (shard, Message::Purge(token, name).encode()))
            .collect()
    };
    let poll = poll::complete(ctx, Topic::Purge, questions).map_err(Flow::Waits)?;
    let progress = ctx.progress.as_mut().expect("the request was forwarded");
    progress.polls.retain(|&it| it != poll);
    let replies = ctx
        .node
        .cluster
        .end_poll(poll)
        .into_iter()
        .flat_map(|it| it.replies);
    let token = |reply: Vec<u8>| u64::decode(reply.strip_prefix(&[ANSWERED])?).ok();
    let tokens: Option<Vec<u64>> = replies.map(token).collect();
    (state.has_failed, state.tokens) = (tokens.is_none(), tokens.unwrap_or_default());
    Ok(!state.has_failed && state.tokens.iter().all(|&it| it == 0))
}

/// PURGE.
pub fn serve(ctx: &mut Context<'_, '_, '_>, shard: u16, token: u64, name: &[u8]) -> Flow {
    if !ctx.node.engine.keyspace.can_execute(shard) {
        return Flow::Waits(Reason::Log(shard));
    }
    let token = request(ctx, shard, name, Some(token));
    ctx.reply.raw(&(ANSWERED, token).encode());
    Flow::Continue
}

/// Continues the purge of an index, unless a `token` is wrong. Returns its token, or 0 if few documents are left.
fn request(ctx: &mut Context<'_, '_, '_>, shard: u16, name: &[u8], token: Option<u64>) -> u64 {
    let may_scan = room::may_scan(ctx.node);
    let is_starved = ctx
        .node
        .engine
        .keyspace
        .shard_mut(shard)
        .store_mut()
        .is_starved(ctx.db, name, may_scan);
    let now = ctx.net.now();
    let store = ctx.node.engine.keyspace.shard_mut(shard).store_mut();
    let Ok(definition) = store.catalog(ctx.db).find(name).cloned() else {
        return 0;
    };
    let definition = &definition;
    let (purges, place) = (&mut ctx.node.indexes.purges, (shard, ctx.db, name.into()));
    let known = purges
        .remove(&place)
        .filter(|it| Arc::ptr_eq(&it.definition, definition));
    let (count, is_scanned) = store.documents_max(ctx.db, definition);
    // The query of the last unit would fail for an omitted document, so the purge has to delete it.
    let query_would_fail = is_starved || store.has_omitted(ctx.db, definition);
    let may_build_long = store.may_build_long(ctx.db, definition);
    let suits_last_unit = count <= LEFT_MAX && !query_would_fail && !may_build_long;
    if suits_last_unit && known.as_ref().is_none_or(|it| it.cursor == 0) {
        return 0;
    }
    let mut purge = known.unwrap_or_else(|| Purge {
        definition: Arc::clone(definition),
        token: ctx.net.random().max(1),
        asked_at: now,
        until: 0,
        cursor: 0,
        deleted: 0,
        passes_left: PASSES_MAX,
        busy_at: now,
    });
    purge.asked_at = now;
    match token {
        // A request of this node continues its purge only if it is admitted again.
        None => purge.until = now + Reason::Purge.pause().expect("a purge has a pause"),
        Some(token) if token == purge.token => purge.until = now + RUN_NANOS,
        Some(_) => {}
    }
    let (token, has_passes) = (purge.token, purge.passes_left > 0);
    if has_passes {
        purge.busy_at = now;
    }
    // The query would build a deleted document too. Other clients may keep writing long ones, so this wait has an end.
    let awaits_build = is_scanned && may_build_long && now < purge.busy_at + BUILD_NANOS;
    purges.insert(place, purge);
    // Without the index, the last unit would scan all keys at once.
    let awaits_scan = !is_scanned && may_scan;
    // It would also fail for documents whose deletion the index has not seen yet.
    let awaits_commit = query_would_fail && store.has_unseen_writes(ctx.db, definition);
    if has_passes || awaits_build || awaits_scan || awaits_commit {
        token
    } else {
        0
    }
}

/// Deletes one slice of documents.
pub(super) fn advance(node: &mut Node, net: &mut Net<'_, Node>) {
    let (mut purges, now) = (std::mem::take(&mut node.indexes.purges), net.now());
    purges.retain(|&(shard, db, ref name), purge| {
        let keyspace = &node.engine.keyspace;
        now < purge.asked_at + KEPT_NANOS
            && keyspace.can_execute(shard)
            && (keyspace.shard(shard).store().catalog(db).find(name))
                .is_ok_and(|it| Arc::ptr_eq(it, &purge.definition))
    });
    if eviction::may_evict(node) && !is_overloaded(node) {
        let mut running = purges
            .iter_mut()
            .filter(|(_, it)| now < it.until && it.passes_left > 0);
        if running.any(|(&(shard, db, _), purge)| delete_slice(node, (shard, db), purge)) {
            net.request_turn();
        }
    }
    node.indexes.purges = purges;
}

/// Returns false if the purge has to wait.
fn delete_slice(node: &mut Node, (shard, db): (u16, u8), purge: &mut Purge) -> bool {
    let (can_remove, at_ms) = (eviction::can_remove(node, shard), node.engine.at_ms());
    let (engine, definition) = (&mut node.engine, &*purge.definition);
    let store = engine.keyspace.shard_mut(shard).store_mut();
    // A first scan keeps the tail full, with documents that this is about to delete.
    let (_, is_scanned) = store.documents_max(db, definition);
    if !can_remove || is_scanned && store.is_congested(db, &definition.prefixes[0]) {
        return false;
    }
    let (mut keys, cursor) = store.next_documents(at_ms, (db, definition), purge.cursor);
    keys.retain(|key| engine.keyspace.shard_of(key) == shard);
    if keys.iter().any(|key| engine.keyspace.is_locked(key)) {
        return false;
    }
    for key in &keys {
        let change = Change::One(Op {
            db,
            key,
            action: Action::Del,
        });
        engine
            .keyspace
            .change(shard, &change, at_ms, &mut engine.changes);
    }
    notifications::hold(node, shard);
    (purge.cursor, purge.deleted) = (cursor, purge.deleted + keys.len());
    if cursor == 0 {
        let has_found_many = std::mem::take(&mut purge.deleted) > LEFT_MAX;
        purge.passes_left = if has_found_many {
            purge.passes_left - 1
        } else {
            0
        };
    }
    true
}
