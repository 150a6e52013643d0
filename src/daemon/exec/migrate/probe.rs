//! Finds out whether the target of MIGRATE answers without TLS. Nothing secret is sent for that.

use std::cell::Cell;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use crate::node::Node;
use crate::reactor::app::Cx;
use crate::reactor::net::Net;
use crate::reactor::protocol::{ClientFactory, Factory, Protocol};

type Then = Box<dyn FnOnce(&mut Net<'_, Node>, bool)>;

/// Whether `host:port` is on this machine. Only then can no other host answer in place of a server with TLS.
pub(super) fn is_local(target: &str) -> bool {
    let host = target.rsplit_once(':').map_or(target, |(host, _)| host);
    let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host == "localhost" || ip.is_ok_and(|ip| ip.is_loopback())
}

/// Sends PING to the target, and calls `then` with whether it has answered as a server without TLS.
pub(super) fn start(net: &mut Net<'_, Node>, target: &str, timeout: Duration, then: Then) {
    let prober = Prober {
        is_plain: Rc::default(),
        then: Some(then),
    };
    let connector = net.connect_plain(target, Box::new(prober));
    net.call_later(timeout, move |cx| cx.net.disconnect(connector));
}

struct Prober {
    is_plain: Rc<Cell<bool>>,
    then: Option<Then>,
}

impl Factory<Node> for Prober {
    fn build_protocol(
        &mut self,
        _: &mut Cx<'_, Node>,
        _: SocketAddr,
    ) -> Option<Box<dyn Protocol<Node>>> {
        Some(Box::new(Probe(Rc::clone(&self.is_plain))))
    }

    fn stop_factory(&mut self, cx: &mut Cx<'_, Node>) {
        if let Some(then) = self.then.take() {
            then(&mut cx.net, self.is_plain.get());
        }
    }
}

impl ClientFactory<Node> for Prober {}

struct Probe(Rc<Cell<bool>>);

impl Protocol<Node> for Probe {
    fn connection_made(&mut self, cx: &mut Cx<'_, Node>) {
        cx.net.write(b"PING\r\n");
    }

    fn data_received(&mut self, cx: &mut Cx<'_, Node>, data: &[u8]) {
        // A node with TLS returns an error that names it.
        let is_reply = matches!(data.first(), Some(b'+' | b'-'));
        self.0
            .set(is_reply && memchr::memmem::find(data, b"TLS").is_none());
        cx.net.abort_connection();
    }
}
