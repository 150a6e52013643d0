//! Polls: [gatherings](crate::node::peers::gathering) of the leader of a shard. A unit waits for all their replies.

use crate::node::Node;
use crate::node::context::Context;
use crate::node::peers::Cluster;
use crate::node::peers::gathering::{Gathering, Purpose, Topic};
use crate::node::peers::request::{ForwardedRequest, ReplyTo};
use crate::node::peers::routes::Kind;
use crate::node::waits::Reason;
use crate::reactor::net::Net;
use crate::wire::reply::ReplyFormat;

/// An encoded message, and its shard.
pub type Question = (u16, Box<[u8]>);

/// Sends requests without an effect of their own. Returns the token of the poll.
pub fn begin(
    cluster: &mut Cluster,
    net: &mut Net<'_, Node>,
    (topic, db): (Topic, u8),
    questions: Vec<Question>,
) -> u64 {
    let peers = cluster.peers_mut().expect("only a cluster has polls");
    let token = peers
        .gatherings
        .begin(Purpose::Poll(topic), questions.len());
    // The questions follow no unit of any client.
    let client = net.random().max(1);
    for (number, (shard, message)) in questions.into_iter().enumerate() {
        let request = ForwardedRequest::encoded(
            ReplyTo::Part(token, number),
            db,
            ReplyFormat::Resp2,
            0,
            message,
        );
        peers.requests.add(
            shard,
            Kind::Read,
            net.now(),
            ForwardedRequest {
                client,
                shard,
                ..request
            },
        );
    }
    token
}

/// The token of the present unit's poll about a topic.
pub fn find(ctx: &Context<'_, '_, '_>, topic: &Topic) -> Option<u64> {
    let mut tokens = ctx.progress.iter().flat_map(|it| &it.polls).copied();
    tokens.find(|&token| ctx.node.cluster.poll(token).and_then(Gathering::topic) == Some(topic))
}

/// The token of the present unit's poll about a topic, once it has all replies. The first call begins it.
///
/// # Errors
/// What the unit has to wait for.
pub fn complete(
    ctx: &mut Context<'_, '_, '_>,
    topic: Topic,
    questions: impl FnOnce() -> Vec<Question>,
) -> Result<u64, Reason> {
    let (known, progress) = (
        find(ctx, &topic),
        ctx.progress.as_mut().ok_or(Reason::Shards)?,
    );
    let token = known
        .unwrap_or_else(|| begin(&mut ctx.node.cluster, ctx.net, (topic, ctx.db), questions()));
    progress.polls.extend(known.is_none().then_some(token));
    match ctx
        .node
        .cluster
        .poll(token)
        .is_some_and(Gathering::is_complete)
    {
        true => Ok(token),
        false => Err(Reason::Poll(token)),
    }
}
