//! Nested turns: a callback that takes seconds serves other connections meanwhile, as Redis does during a long script
//! (`processEventsWhileBlocked`).
//!
//! A nested turn has four of the phases of a turn: poll, accept, read and flush. Messages, job results, timers,
//! [`App::begin`], [`App::commit`] and `connection_lost` wait for the outer turn, so the slot of every connection stays
//! valid until the callback returns.

use std::io;
use std::time::Duration;

use super::Turn;
use super::app::App;
use super::conn::{Phase, Served};
use super::core::READ_BUFFER_BYTES;
use super::id::ConnId;
use super::net::Net;

impl<A: App> Net<'_, A> {
    /// Accepts connections, and reads and flushes those that `is_served` selects, without waiting. Their output is sent
    /// although [`App::commit`] has not run. Advances [`now`](Self::now) and [`wall_ms`](Self::wall_ms).
    ///
    /// A connection whose callback is running is never served. TLS handshakes always continue, and input that arrives
    /// together with the end of one is delivered. All other input and output waits for a later turn.
    ///
    /// # Errors
    /// The poll has failed.
    pub fn run_nested_turn(
        &mut self,
        app: &mut A,
        is_served: impl Fn(&A, ConnId) -> bool,
    ) -> io::Result<()> {
        let mut turn = Turn {
            backend: self.backend,
            app,
            core: self.core,
        };
        let is_selected = |turn: &Turn<'_, A>, id| {
            turn.core
                .conns
                .get(id)
                .is_none_or(|conn| match conn.protocol {
                    Some(_) => is_served(turn.app, id),
                    None => conn.served == Served::Refused || conn.phase == Phase::Handshaking,
                })
        };
        turn.poll(Some(Duration::ZERO))?;
        turn.core.may_have_missed_wake = true;
        turn.handle_events();
        turn.start_ports();
        turn.accept_waiting();
        // The shared buffer holds the input of the outer callback.
        turn.read_selected(&mut [0; READ_BUFFER_BYTES / 4], is_selected);
        for id in std::mem::take(&mut turn.core.dirty) {
            match is_selected(&turn, id) {
                true => turn.flush_one(id),
                false => turn.core.dirty.push(id),
            }
        }
        turn.net().submit_to_threads();
        Ok(())
    }
}
