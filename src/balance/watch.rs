//! The state of the nodes: each is asked twice a second for its view of the cluster.

use std::net::SocketAddr;
use std::time::Duration;

use crate::reactor::app::Cx;
use crate::reactor::protocol::{ClientFactory, Factory, Protocol, Reason, Retry};
use crate::wire::decode::{Decoder, Limits, Value};

use super::balancer::{Balancer, Message};

/// Time between two questions.
const INTERVAL: Duration = Duration::from_millis(500);
/// A node that is silent for so long is not used any more, unless the others report that it is busy.
const SILENCE: Duration = Duration::from_secs(3);
/// The state of the node and its cluster, and the leaders of all slots.
const QUESTIONS: &[u8] = b"INFO SERVER NODES\r\nCLUSTER SLOTS\r\n";

/// The connection on which a node is asked.
struct Watch {
    node: usize,
    decoder: Decoder,
    replies: Vec<Value>,
    /// Whether the reply to AUTH is missing.
    is_authenticating: bool,
}

impl Protocol<Balancer> for Watch {
    fn connection_made(&mut self, cx: &mut Cx<'_, Balancer>) {
        self.is_authenticating = !cx.app.login.is_empty();
        cx.net.write(&cx.app.login);
        cx.net.write(QUESTIONS);
    }

    fn data_received(&mut self, cx: &mut Cx<'_, Balancer>, data: &[u8]) {
        self.decoder.feed(data);
        loop {
            match self.decoder.next_value() {
                Ok(Some(reply)) if self.is_authenticating => {
                    self.is_authenticating = false;
                    if let Value::Error(text) = reply {
                        let address = &cx.app.nodes.get(self.node).address;
                        let text = String::from_utf8_lossy(&text);
                        log::warn!("{address} rejects the user of the balancer: {text}");
                    }
                }
                Ok(Some(reply)) => self.replies.push(reply),
                Ok(None) => break,
                Err(_) => return cx.net.abort_connection(),
            }
        }
        if let [info, slots] = &self.replies[..] {
            // A node that runs a long script is alive, and its last report stays valid.
            let is_busy =
                |reply: &Value| matches!(reply, Value::Error(text) if text.starts_with(b"BUSY "));
            if !is_busy(info) && !is_busy(slots) {
                let info = info.text().unwrap_or_default();
                let found = cx.app.nodes.on_report(self.node, info, slots);
                found.into_iter().for_each(|node| watch(cx, node));
            }
            self.replies.clear();
            let id = cx.net.id();
            cx.net
                .call_later(INTERVAL, move |cx| cx.net.post(id, Message::Ask));
        }
    }

    fn message(&mut self, cx: &mut Cx<'_, Balancer>, _: Message) {
        cx.net.write(QUESTIONS);
    }

    /// The process of the node, or its machine, does not work, but its connections exist.
    fn timed_out(&mut self, cx: &mut Cx<'_, Balancer>) {
        if cx.app.nodes.get(self.node).is_busy {
            return;
        }
        let upstreams = cx.app.upstreams.iter();
        let own = upstreams.filter(|(_, upstream)| upstream.node == self.node);
        own.filter_map(|(_, upstream)| upstream.conn.or(upstream.opening))
            .for_each(|conn| cx.net.abort(conn));
        cx.net.abort_connection();
    }
}

struct WatchFactory {
    node: usize,
}

impl Factory<Balancer> for WatchFactory {
    fn build_protocol(
        &mut self,
        cx: &mut Cx<'_, Balancer>,
        _: SocketAddr,
    ) -> Option<Box<dyn Protocol<Balancer>>> {
        cx.net.set_timeout(Some(SILENCE));
        Some(Box::new(Watch {
            node: self.node,
            decoder: Decoder::new(Limits::default()),
            replies: Vec::new(),
            is_authenticating: false,
        }))
    }
}

impl ClientFactory<Balancer> for WatchFactory {
    fn connection_failed(&mut self, app: &mut Balancer, _: &Reason, _: u32) -> Retry {
        app.nodes.on_silence(self.node);
        Retry::After(INTERVAL)
    }

    fn client_connection_lost(&mut self, app: &mut Balancer, _: &Reason, _: Duration) -> Retry {
        app.nodes.on_silence(self.node);
        Retry::After(INTERVAL)
    }
}

/// Begins to ask a node.
pub fn watch(cx: &mut Cx<'_, Balancer>, node: usize) {
    let address = cx.app.nodes.get(node).address.to_string();
    cx.net.connect(address, Box::new(WatchFactory { node }));
}
