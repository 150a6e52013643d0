//! The keys that a script reads, for the cache of its client.
//!
//! The keys of a command are [noted](invalidation) when it is requested. Those of a script are known only when it has
//! run, so the leader reports them to the client's node: before any later change to them, and before the reply. If they
//! are unknown, the reply is followed by the message that empties the cache.

use std::collections::BTreeSet;

use super::once;
use crate::command::id::CommandId;
use crate::command::spec::{CommandSpec, flag};
use crate::node::clients::ticket::{Origin, Ticket};
use crate::node::context::Context;
use crate::node::peers::frames::{self, Response};
use crate::node::pubsub::invalidation;
use crate::wire::request::{Args, OwnedArgs};

/// Memory for the keys of one script, beyond which they count as unknown, in bytes.
const BYTES_MAX: usize = 16 << 20;

/// The keys that a script has read so far.
#[derive(Default)]
pub struct Reads {
    keys: BTreeSet<Box<[u8]>>,
    bytes: usize,
}

impl Reads {
    /// Adds the keys of a command if it only reads.
    pub fn add(&mut self, spec: &CommandSpec, args: Args<'_>) {
        let keys = spec.keys.positions(args).map(|at| args.at(at));
        for key in keys.filter(|_| spec.is(flag::READONLY)) {
            if self.bytes <= BYTES_MAX && self.keys.insert(key.into()) {
                self.bytes += size_of::<Box<[u8]>>() + key.len();
            }
        }
    }

    /// Reports them for the present request.
    pub fn report(&self, ctx: &mut Context<'_, '_, '_>) {
        if self.bytes > BYTES_MAX {
            report(ctx, None);
        } else if !self.keys.is_empty() {
            let keys: OwnedArgs = self.keys.iter().map(|key| &key[..]).collect();
            report(ctx, Some(keys.args()));
        }
    }
}

/// Whether the present client may cache the reply to its script.
pub fn is_cached(ctx: &Context<'_, '_, '_>) -> bool {
    let client = ctx.node.clients.get(ctx.conn);
    let tracking = client.and_then(|client| client.tracking.as_ref());
    // When a request runs again, the exception of CLIENT CACHING is over.
    tracking.is_some_and(|it| it.may_cache() || ctx.request.ticket.is_some())
}

/// A repeated request gets the reply of an earlier attempt, whose scripts have read unknown keys.
#[cold]
pub fn on_repeated(ctx: &mut Context<'_, '_, '_>, spec: &CommandSpec) {
    let ticket = ctx.request.ticket;
    // `main` has reported the keys of a referred unit before its reply.
    let referral = ctx
        .progress
        .as_ref()
        .and_then(|it| ctx.node.loans.referral(it.referral?));
    let kept = || once::kept_reply(ctx.node, ticket?.shard, ctx.request.id?);
    let is_reported = referral
        .and_then(|it| it.response.as_ref())
        .is_some_and(|it| kept() == Some(&it.1));
    if (spec.is_script() || spec.id == CommandId::Exec) && !is_reported {
        report(ctx, None);
    }
}

/// Reports the keys that the present request has read; `None`: they are unknown.
pub fn report(ctx: &mut Context<'_, '_, '_>, keys: Option<Args<'_>>) {
    let Some(Ticket {
        origin: Origin::Peer,
        conn,
        number,
        ..
    }) = ctx.request.ticket
    else {
        let number = ctx.request.ticket.map(|ticket| ticket.number);
        return invalidation::on_script(
            &mut ctx.node.clients,
            &mut ctx.node.listeners,
            ctx.conn,
            number,
            keys,
        );
    };
    if let Some(peers) = ctx.node.cluster.peers_mut() {
        let keys = keys.map(frames::encode_args).unwrap_or_default();
        (peers.forwarded).respond_first(conn, number, Response::Read(&keys));
    }
}
