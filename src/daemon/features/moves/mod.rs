//! Moves: CLUSTER SPREAD, GATHER and RESHARD give keys other owners while they are in use.
//!
//! ```text
//!   command ─▶ leader of main: logs the layout ─▶ meta shard: further shards ─▶ step ─▶ step ─▶ … ─▶ next move
//! ```
//!
//! The [layout](crate::command::layout) is all the state that a move has, so the next leader continues it.
//!
//! - [`state`]: what a node keeps. [`commands`]: which moves are accepted. `reports`: ranges, prefixes and advice.
//! - [`sampling`], [`samples`]: the recent units. `forecast`: which writes would cross. `warnings`: what else would be
//!   slow.
//! - [`mover`]: when the next [`step`] is taken. `room`: whether keys fit their nodes.
//! - [`sizes`]: the sizes of shards, by which their replicas are placed. [`announce`]: the layout on other nodes.

pub mod announce;
pub mod commands;
mod forecast;
pub mod mover;
mod reports;
mod room;
pub mod samples;
pub mod sampling;
pub mod sizes;
pub mod state;
pub mod step;
mod warnings;

use crate::cluster::forwarding::fence;
use crate::exec::wake;
use crate::features::loans::waiters;
use crate::node::Node;
use crate::reactor::app::Cx;

/// This node knows a later layout.
pub fn on_layout(cx: &mut Cx<'_, Node>) {
    let node = &mut *cx.app;
    if node.cluster.is_some() {
        node.listeners
            .watches
            .remove_moved(node.engine.keyspace.owners());
        wake::on_moved(node, cx.net.now());
        waiters::repeat(node);
        fence::extend(node, cx.net.now());
        // They request their loans again before the next step does.
        node.waiting.requests.are_forwarded_due = true;
    }
}

/// Ten times a second.
pub fn tick(cx: &mut Cx<'_, Node>) {
    cx.app.moves.writes.tick();
    cx.app.moves.spread_writes -= cx.app.moves.spread_writes.div_ceil(10);
    let keyspace = &mut cx.app.engine.keyspace;
    for shard in 0..keyspace.count() {
        let term = keyspace.is_leader(shard).then(|| keyspace.term(shard));
        keyspace.shard_mut(shard).store_mut().tick_sender(term);
    }
    cx.app.moves.reads.tick();
    cx.app.moves.listings.tick();
    if let Some(layout) = mover::led_layout(cx.app) {
        sizes::weigh(cx.app, &mut cx.net, &layout);
    }
}
