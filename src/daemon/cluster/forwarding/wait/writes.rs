//! Notes the shards that a unit may write to, in the [`Written`] of its client.

use crate::command::loan::Claim;
use crate::command::ranges::MAIN;
use crate::command::route::Reach;
use crate::exec::unit::Unit;
use crate::node::Engine;
use crate::node::clients::written::Written;
use crate::node::context::Context;
use crate::node::peers::Cluster;
use crate::topology::map::NodeId;

/// The writes of the present client.
#[inline]
pub fn of_client<'c>(ctx: &'c mut Context<'_, '_, '_>) -> &'c mut Written {
    let steps = ctx.node.engine.owners().steps();
    let client = ctx.client();
    client.written.get_or_insert_with(|| {
        let mut written = Box::new(Written::new(steps));
        if client.connection.is_proxied || client.connection.guard.is_some() {
            // Until its first WAIT, a balancer may send the writes of its client through other connections.
            written.add_anywhere();
        }
        written
    })
}

/// Notes that the present client may write to a shard.
#[inline]
pub fn note(ctx: &mut Context<'_, '_, '_>, shard: u16) {
    let term = (ctx.request.acks_on_leader)
        .then(|| known_term(&ctx.node.engine, &ctx.node.cluster, shard));
    of_client(ctx).add(shard, term);
}

/// Notes the shards to which a unit may write that `main` executes on borrowed keys.
pub fn note_borrowing(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>) {
    if unit.has_script() || unit.reach(ctx.node.engine.owners()) == Reach::All {
        return of_client(ctx).add_anywhere();
    }
    of_client(ctx).add(MAIN, None);
    for key in &unit.claim(Claim::of_command).keys {
        let shard = ctx.node.engine.owners().of_key(key);
        of_client(ctx).add(shard, None);
    }
}

/// The latest term of a shard that this node knows of, with or without a replica.
pub(super) fn known_term(engine: &Engine, cluster: &Cluster, shard: u16) -> u64 {
    let leaders = cluster.peers().into_iter().map(|it| &it.leaders.terms);
    let announced = leaders.flat_map(|it| it.range((shard, 0)..=(shard, NodeId::MAX)));
    announced.fold(engine.keyspace.term(shard), |latest, (_, &term)| {
        latest.max(term)
    })
}
