//! `APPLIED shard index mode`: a follower answers 1 as soon as its store has that entry.
//!
//! | mode | for | the follower |
//! |---|---|---|
//! | `a` | WAIT | only applies the entry |
//! | `s` | WAITAOF | also syncs its log, whatever its `--sync` is; without a log it answers 0 |
//! | `q` | WAITAOF that needs no replica | starts no sync: it answers 0 unless it has `--sync always` |

use crate::node::Engine;
use crate::node::clients::answer;
use crate::node::clients::written::Copies;
use crate::node::context::Context;
use crate::node::peers::Cluster;
use crate::node::peers::frames::{self, Request, Response};
use crate::node::peers::waits::AppliedRequest;
use crate::reactor::timer::Nanos;
use crate::wire::number::parse_u64;
use crate::wire::request::OwnedArgs;

use super::request::{WAIT_NANOS_MAX, syncs_always};

/// The name of the request.
pub const APPLIED: &[u8] = b"APPLIED";
/// The response of a follower that counts.
pub(super) const HAS_COPY: &[u8] = b":1\r\n";
const NO_COPY: &[u8] = b":0\r\n";

/// The request of a leader that counts these copies.
pub(super) fn request(shard: u16, index: u64, wanted: Copies) -> OwnedArgs {
    let mode = match wanted.local {
        None => b"a",
        Some(_) if wanted.replicas > 0 => b"s",
        Some(_) => b"q",
    };
    let [shard, index] = [shard.into(), index].map(|it| it.to_string());
    frames::command(&[APPLIED, shard.as_bytes(), index.as_bytes(), mode])
}

/// Receives that request.
pub fn receive(ctx: &mut Context<'_, '_, '_>, request: &Request<'_>) {
    let number = |at| request.args.get(at).and_then(parse_u64);
    let shard = number(1).and_then(|it| u16::try_from(it).ok());
    let needs_sync = match request.args.get(3) {
        Some(b"a") => Some(false),
        Some(b"s") if !ctx.node.engine.log.is_none() => Some(true),
        Some(b"q") if syncs_always(&ctx.node.engine, &ctx.node.config) => Some(true),
        _ => None,
    };
    let (Some(shard), Some(index), Some(needs_sync)) = (shard, number(2), needs_sync) else {
        return answer::respond(
            &mut ctx.node.cluster,
            ctx.conn,
            request.head.id,
            Response::Reply(NO_COPY),
        );
    };
    if let Some(peers) = ctx.node.cluster.peers_mut() {
        let by_index = peers.waits.unapplied.entry(shard).or_default();
        by_index.entry(index).or_default().push(AppliedRequest {
            link: ctx.conn,
            id: request.head.id,
            needs_sync,
            since: ctx.net.now(),
        });
    }
}

/// At the end of a turn: answers the requests whose entries are applied, and synced if necessary.
pub fn flush(engine: &mut Engine, cluster: &mut Cluster, now: Nanos) {
    let Some(peers) = cluster.peers_mut() else {
        return;
    };
    let waits = &mut peers.waits;
    let mut confirm = |it: AppliedRequest| {
        (peers.forwarded).respond(it.link, it.id, Response::Reply(HAS_COPY));
    };
    waits.unapplied.retain(|&shard, by_index| {
        // Raft passes an entry to a follower's store only after its log has it.
        let applied = engine.keyspace.applied(shard);
        while let Some(first) = by_index.first_entry().filter(|it| *it.key() <= applied) {
            for request in first.remove() {
                match request.needs_sync {
                    true => waits.unsynced.push_back(AppliedRequest {
                        since: now,
                        ..request
                    }),
                    false => confirm(request),
                }
            }
        }
        !by_index.is_empty()
    });
    while let Some(request) = (waits.unsynced).pop_front_if(|it| engine.is_durable(it.since)) {
        confirm(request);
    }
}

/// At every tick: drops the requests for which no leader waits any more.
pub fn tick(cluster: &mut Cluster, now: Nanos) {
    let Some(peers) = cluster.peers_mut() else {
        return;
    };
    let is_awaited = |it: &AppliedRequest| now < it.since + WAIT_NANOS_MAX;
    peers.waits.unsynced.retain(is_awaited);
    for by_index in peers.waits.unapplied.values_mut() {
        by_index.retain(|_, requests| {
            requests.retain(is_awaited);
            !requests.is_empty()
        });
    }
}
