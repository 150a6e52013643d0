//! The context of every callback: the application state and the network, as two public fields.
//!
//! In Twisted, protocols reach shared state through `self.factory`. Here the reactor owns the state and lends it to one
//! callback at a time. [`Cx`] has fields instead of getters, so that both can be borrowed at once:
//! `match cx.app.get(k) { Some(v) => cx.net.write(v), .. }`. There is no `RefCell` and no reference cycle.

use super::net::Net;

/// The state shared by all protocols of a reactor.
pub trait App: Sized + 'static {
    /// Messages to connections, sent with [`Net::post`].
    type Message: 'static;

    /// Called once per turn, before any other callback.
    fn begin(_cx: &mut Cx<'_, Self>) {}

    /// Called once per turn, after all input was processed and before output is flushed.
    ///
    /// Sends what the callbacks of the turn have collected as one batch, e.g. a log record or a replication frame.
    /// It runs for no particular connection, so it writes with [`Net::write_to`].
    fn commit(_cx: &mut Cx<'_, Self>) {}
}

/// The context of a callback.
pub struct Cx<'a, A: App> {
    /// The application state.
    pub app: &'a mut A,
    /// The connections, timers and threads of the reactor.
    pub net: Net<'a, A>,
}
