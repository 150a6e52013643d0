//! The beginning of a stop; the [main loop](super::main_loop) continues it.

use crate::node::{Engine, Lifecycle, Node, Stopping};
use crate::reactor::net::Net;

/// Stops a node: pending commands are persisted and answered first.
pub fn stop(engine: &Engine, lifecycle: &mut Lifecycle, net: &mut Net<'_, Node>) {
    lifecycle.restarts = false;
    if engine.is_loading() || lifecycle.fatal.is_some() {
        return net.stop();
    }
    if lifecycle.stopping == Stopping::No {
        lifecycle.stopping = Stopping::HandingOver(net.now());
    }
}
