//! The beginning of a stop; the [main loop](super::main_loop) continues it.

use crate::node::{Node, Stopping};
use crate::reactor::net::Net;

/// Stops a node: pending commands are persisted and answered first.
pub fn stop(node: &mut Node, net: &mut Net<'_, Node>) {
    node.lifecycle.restarts = false;
    if node.engine.is_loading() || node.lifecycle.fatal.is_some() {
        return net.stop();
    }
    if node.lifecycle.stopping == Stopping::No {
        node.lifecycle.stopping = Stopping::HandingOver(net.now());
    }
}
