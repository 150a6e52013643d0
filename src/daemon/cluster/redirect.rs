//! How clients in cluster mode get to the right nodes.
//!
//! Such a client asks for the slots again only after `MOVED` or an error. Every node accepts every key, so it would
//! keep sending to a node until that has gone.
//!
//! - [`masters`]: the slots and masters that clients are shown.
//! - [`notices`]: what common libraries get instead of `MOVED`.
//! - [`assignments`]: the content of the notice `SMIGRATED`.
//! - [`node_redis`]: the programs that must not get such a notice.
//! - [`turns`]: the order in which the members send it to node-redis.
//! - This file: `MOVED` before a node stops or leaves, for the clients that `cluster-redirects` names.

mod assignments;
pub mod masters;
mod node_redis;
pub mod notices;
mod turns;

use crate::command::spec::CommandSpec;
use crate::node::clients::client::Client;
use crate::node::context::Context;
use crate::node::{Config, Stopping};
use crate::slot;
use crate::wire::request::Args;

use super::forwarding::forward;

/// Whether `cluster-redirects` names any clients.
pub fn is_enabled(config: &Config) -> bool {
    !config.values.get("cluster-redirects").is_empty()
}

/// The error that sends the current command, whose keys are in `shard`, to the master of their slot. Other nodes must
/// have all slots: the client then gets slots without this one, and may close its connection at once, so none of its
/// later commands may be left waiting here.
#[inline]
pub(super) fn moved(
    ctx: &mut Context<'_, '_, '_>,
    spec: &CommandSpec,
    args: Args<'_>,
    shard: u16,
) -> Option<String> {
    let node = &*ctx.node;
    let peers = node.cluster.peers().filter(|_| !ctx.is_typed)?;
    let is_stopping = matches!(node.lifecycle.stopping, Stopping::HandingOver(_));
    if !(is_stopping || peers.notices.is_departing()) {
        return None;
    }
    // node-redis reports an error if it reads the slots while it applies a notice.
    let is_redirected = |it: &&Client| {
        notices::is_named(&node.config, it) && !peers.notices.dismissed.contains(&ctx.conn)
    };
    let client = node.clients.get(ctx.conn).filter(is_redirected)?;
    let is_direct = !client.connection.is_proxied && client.pending.unconverted.is_none();
    let other_leader = |it| {
        forward::leader_of(node, it).filter(|&it| it != peers.own.node && peers.is_reachable(it))
    };
    let is_replaced = match is_stopping {
        true => (0..node.engine.keyspace.count()).all(|it| other_leader(it).is_some()),
        false => node.lifecycle.stopping == Stopping::No,
    };
    let slot = slot::of_key(args.get(spec.keys.positions(args).next()?)?);
    let shard = (peers.notices.table.as_ref()).map_or(shard, |it| it.slots.of(slot));
    let master = masters::master(node, shard).filter(|&it| it != peers.own.node);
    let master = master.filter(|_| is_direct && is_replaced)?;
    let address = &peers.map.as_ref()?.nodes.get(&master)?.address;
    let text = format!("MOVED {slot} {}:{}", address.host(), address.port());
    ctx.node.lifecycle.redirected_at = Some(ctx.net.now());
    Some(text)
}
