//! Gives each client the target that its [placement](super::placement) demands.
//!
//! The [relay](super::relay) moves a client there when all of its requests are answered, so a move repeats nothing and
//! keeps their order.

use std::collections::BTreeMap;

use crate::compact::CollectMap;
use crate::reactor::timer::Nanos;

use super::balancer::{Balancer, Client};
use super::nodes::Need;
use super::placement::{Home, Load, Placement, moves};

/// Time over which requests are counted before the loads are compared.
const PERIOD: Nanos = 1_000_000_000;

/// The node of a client, if it sends commands that need a leader.
fn node_of(app: &Balancer, client: &Client) -> Option<usize> {
    let upstream = app.upstreams.get(client.upstream?)?;
    matches!(client.need(), Need::Leader(_) | Need::Node(_)).then_some(upstream.node)
}

/// At every tick: updates the targets of all clients.
pub fn tick(app: &mut Balancer, now: Nanos) {
    let (leaders, since) = (app.nodes.working_leaders(now), &mut app.leaders.since);
    since.retain(|it, _| leaders.contains(it));
    for &leader in &leaders {
        since.entry(leader).or_insert(now);
    }
    for client in app.clients.values_mut() {
        let placement = &mut client.placement;
        let Some(routes) = &app.nodes.routes else {
            *placement = Placement::default();
            continue;
        };
        placement.evaluate(app.sample_keys);
        let offered_at = placement.offered_at.take();
        let better = match placement.home {
            None => None,
            Some(Home::Shard(shard)) => routes.leader(shard),
            // A new leader gets its share also if each balancer has too few clients to compare their loads.
            Some(Home::Everywhere) => {
                placement.offered_at = Some(now);
                let own = leaders.get(client.number % leaders.len().max(1)).copied();
                own.filter(|it| offered_at.is_none_or(|at| at < since[it]))
            }
        };
        let mut targets = [better, placement.target].into_iter().flatten();
        placement.target = targets.find(|it| since.contains_key(it));
    }
    if app.nodes.routes.is_some() && now - app.leaders.period_since >= PERIOD {
        app.leaders.period_since = now;
        even_out(app, &leaders);
    }
}

/// At the end of a period: gives clients of busy nodes other targets.
fn even_out(app: &mut Balancer, leaders: &[usize]) {
    let mut loads: BTreeMap<usize, Load> = leaders
        .iter()
        .map(|&it| (it, Load::default()))
        .collect_map();
    for (&id, client) in &app.clients {
        let (placement, conversation) = (&client.placement, &client.conversation);
        let can_move = !conversation.is_bound() && !conversation.early_writes.are_uncounted();
        let target = placement.target.filter(|_| can_move);
        let node = node_of(app, client).map(|node| target.unwrap_or(node));
        if let Some(load) = node.and_then(|it| loads.get_mut(&it)) {
            load.requests += placement.requests;
            if can_move && placement.home == Some(Home::Everywhere) && placement.requests > 0 {
                load.movable.push((placement.requests, id));
            }
        }
    }
    for (id, node) in moves(&mut loads) {
        (app.clients.entry(id)).and_modify(|it| it.placement.target = Some(node));
    }
    for client in app.clients.values_mut() {
        client.placement.requests = 0;
    }
}
