//! Polls: the leader of a shard sends requests to those of others, and a unit waits for all replies.

use crate::node::Node;
use crate::node::context::Context;
use crate::node::loans::{Awaited, Poll, Topic};
use crate::node::peers::request::ForwardedRequest;
use crate::node::peers::request::ReplyTo;
use crate::node::peers::routes::Kind;
use crate::reactor::net::Net;
use crate::wire::reply::ReplyFormat;

/// An encoded message, and its shard.
pub type Question = (u16, Box<[u8]>);

/// Sends requests without an effect of their own. Returns the token of the poll.
pub fn begin(
    node: &mut Node,
    net: &mut Net<'_, Node>,
    (topic, db): (Topic, u8),
    questions: Vec<Question>,
) -> u64 {
    let (token, missing) = (net.random().max(1), questions.len());
    node.loans.polls.insert(
        token,
        Poll {
            topic,
            replies: vec![Vec::new(); missing],
            missing,
        },
    );
    let peers = node.peers.as_mut().expect("only a cluster has polls");
    for (number, (shard, message)) in questions.into_iter().enumerate() {
        let request = ForwardedRequest::encoded(
            ReplyTo::Poll(token, number),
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
                client: token,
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
    tokens.find(|token| {
        ctx.node
            .loans
            .polls
            .get(token)
            .is_some_and(|it| it.topic == *topic)
    })
}

/// The token of the present unit's poll about a topic, once it has all replies. The first call begins it.
///
/// # Errors
/// What the unit has to wait for.
pub fn complete(
    ctx: &mut Context<'_, '_, '_>,
    topic: Topic,
    questions: impl FnOnce() -> Vec<Question>,
) -> Result<u64, Awaited> {
    let (known, progress) = (
        find(ctx, &topic),
        ctx.progress.as_mut().ok_or(Awaited::Tick)?,
    );
    let token = known.unwrap_or_else(|| begin(ctx.node, ctx.net, (topic, ctx.db), questions()));
    progress.polls.extend(known.is_none().then_some(token));
    match ctx.node.loans.polls[&token].missing {
        0 => Ok(token),
        _ => Err(Awaited::Poll(token)),
    }
}

/// Receives a reply.
pub fn on_reply(node: &mut Node, (token, number): (u64, usize), reply: &[u8]) {
    if let Some(poll) = node.loans.polls.get_mut(&token) {
        (poll.replies[number], poll.missing) = (reply.to_vec(), poll.missing - 1);
    }
}
