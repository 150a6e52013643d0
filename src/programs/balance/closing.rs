//! The [last replies](crate::order::closing) to a client that is disconnected amid a pipeline with a write.

use crate::order::closing::{DELAY_NANOS_MAX, QUIET};
use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::reactor::timer::Nanos;

use super::balancer::{Balancer, Client};
use super::buffers;
use super::connections::abandon;
use super::conversation::Loss;
use super::flow;
use super::relay::disconnect;

/// Whether a client gets errors before it is disconnected. None can follow the beginning of a reply.
fn gets_errors(app: &Balancer, client: &Client) -> bool {
    let upstream = client.upstream.and_then(|key| app.upstreams.get(key));
    app.limits.answers_before_closing
        && client.http.is_none()
        && !upstream.is_some_and(|it| it.is_streaming)
        && client.conversation.needs_errors(!client.input.is_empty())
}

/// Disconnects a client, after errors for its requests if their pipeline may have written. No further request is sent.
/// The caller raises the fence.
pub(super) fn begin(cx: &mut Cx<'_, Balancer>, id: ConnId) {
    let gets_errors = (cx.app.clients.get(&id)).is_some_and(|it| gets_errors(cx.app, it));
    let Some(client) = cx.app.clients.get_mut(&id) else {
        return;
    };
    client.is_closing = true;
    client.failing_since = None;
    // Its connection lingers, and no other node may get its requests meanwhile.
    let key = client.upstream.take();
    if gets_errors {
        flow::regulate(cx, id);
        let until = cx.net.now() + DELAY_NANOS_MAX;
        finish_when_quiet(cx, id, None, until);
    } else {
        client.conversation.fail();
        disconnect(cx, id);
    }
    if let Some(key) = key {
        abandon(cx, key, Loss::Abandoned);
    }
}

/// Sends the errors and closes the connection if the client still has these bytes of requests, or at the time `until`.
fn finish_when_quiet(cx: &mut Cx<'_, Balancer>, id: ConnId, before: Option<usize>, until: Nanos) {
    let Some(client) = cx.app.clients.get_mut(&id) else {
        return;
    };
    if client.conversation.is_revoking() {
        return;
    }
    let bytes = Some(client.conversation.bytes() + client.input.bytes.len());
    if bytes != before && cx.net.now() < until {
        (cx.net).call_later(QUIET, move |cx| finish_when_quiet(cx, id, bytes, until));
        return;
    }
    buffers::write(&mut cx.net, id, &mut client.conversation.last_replies());
    client.conversation.fail();
    disconnect(cx, id);
}

/// Before the balancer exits: sends the errors to all clients whose pipelines write and lack a reply.
pub fn finish_all(cx: &mut Cx<'_, Balancer>) {
    let writers = (cx.app.clients.iter()).filter(|(_, it)| gets_errors(cx.app, it));
    for (&id, client) in writers {
        cx.net.write_to(id, &client.conversation.last_replies());
        cx.net.lose(id);
    }
}
