//! Reconnecting clients: a client factory that wraps another, with exponential backoff and jitter.
//!
//! The first delay is `initial`, not `initial * factor`. No delay exceeds `max`, which is applied *after* the jitter.
//! The delays start over when a connection has *received a byte*, not when it was established: otherwise a server that
//! accepts and closes at once would be flooded with attempts.

use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use super::app::{App, Cx};
use super::protocol::{ClientFactory, Factory, Protocol, Reason, Retry};

/// Delays between attempts.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Backoff {
    /// The first delay, before jitter.
    pub initial: Duration,
    /// Factor between one delay and the next.
    pub factor: f64,
    /// Maximum delay, including jitter.
    pub max: Duration,
    /// Random variation in both directions, as a fraction: 0.2 means 80 % to 120 %.
    pub jitter: f64,
    /// Successive failures before the connector stops; `None`: no limit.
    pub retries: Option<u32>,
}

impl Default for Backoff {
    fn default() -> Self {
        Backoff {
            initial: Duration::from_millis(50),
            factor: 2.0,
            max: Duration::from_secs(1),
            jitter: 0.2,
            retries: None,
        }
    }
}

impl Backoff {
    /// The delay after `failures` successive failures (from 1). `chance`, from 0 to 1, selects the jitter.
    pub fn delay(&self, failures: u32, chance: f64) -> Duration {
        let exponent = i32::try_from(failures.saturating_sub(1)).unwrap_or(i32::MAX);
        let max = self.max.as_secs_f64();
        let plain = (self.initial.as_secs_f64() * self.factor.powi(exponent)).min(max);
        let jittered = plain * (1.0 + self.jitter * (2.0 * chance - 1.0));
        Duration::from_secs_f64(jittered.clamp(0.0, max))
    }
}

/// A client factory that dials again after every failure and every lost connection.
pub struct Reconnecting<F> {
    inner: F,
    backoff: Backoff,
    failures: u32,
    /// The current connection has received a byte.
    has_received: Rc<Cell<bool>>,
    rng: fastrand::Rng,
}

impl<F> Reconnecting<F> {
    /// Wraps `inner`, whose decisions about further attempts are ignored.
    pub fn new(inner: F, backoff: Backoff) -> Self {
        Reconnecting {
            inner,
            backoff,
            failures: 0,
            has_received: Rc::new(Cell::new(false)),
            rng: fastrand::Rng::with_seed(0),
        }
    }

    fn next_retry(&mut self) -> Retry {
        if self.has_received.replace(false) {
            self.failures = 0;
        }
        self.failures = self.failures.saturating_add(1);
        match self.backoff.retries {
            Some(retries) if self.failures > retries => Retry::Stop,
            _ => Retry::After(self.backoff.delay(self.failures, self.rng.f64())),
        }
    }
}

impl<A: App, F: ClientFactory<A>> Factory<A> for Reconnecting<F> {
    fn build_protocol(
        &mut self,
        cx: &mut Cx<'_, A>,
        peer: SocketAddr,
    ) -> Option<Box<dyn Protocol<A>>> {
        let inner = self.inner.build_protocol(cx, peer)?;
        Some(Box::new(Recorded {
            inner,
            has_received: Rc::clone(&self.has_received),
        }))
    }

    fn start_factory(&mut self, cx: &mut Cx<'_, A>) {
        self.rng = fastrand::Rng::with_seed(cx.net.random());
        self.inner.start_factory(cx);
    }

    fn stop_factory(&mut self, cx: &mut Cx<'_, A>) {
        self.inner.stop_factory(cx);
    }
}

impl<A: App, F: ClientFactory<A>> ClientFactory<A> for Reconnecting<F> {
    fn connection_failed(&mut self, app: &mut A, reason: &Reason, tries: u32) -> Retry {
        self.inner.connection_failed(app, reason, tries);
        self.next_retry()
    }

    fn client_connection_lost(&mut self, app: &mut A, reason: &Reason, uptime: Duration) -> Retry {
        self.inner.client_connection_lost(app, reason, uptime);
        self.next_retry()
    }
}

/// A protocol that records whether input was received.
struct Recorded<A: App> {
    inner: Box<dyn Protocol<A>>,
    has_received: Rc<Cell<bool>>,
}

impl<A: App> Protocol<A> for Recorded<A> {
    fn connection_made(&mut self, cx: &mut Cx<'_, A>) {
        self.inner.connection_made(cx);
    }

    fn data_received(&mut self, cx: &mut Cx<'_, A>, data: &[u8]) {
        self.has_received.set(true);
        self.inner.data_received(cx, data);
    }

    fn read_closed(&mut self, cx: &mut Cx<'_, A>) {
        self.inner.read_closed(cx);
    }

    fn pause_producing(&mut self, cx: &mut Cx<'_, A>) {
        self.inner.pause_producing(cx);
    }

    fn resume_producing(&mut self, cx: &mut Cx<'_, A>) {
        self.inner.resume_producing(cx);
    }

    fn timed_out(&mut self, cx: &mut Cx<'_, A>) {
        self.inner.timed_out(cx);
    }

    fn message(&mut self, cx: &mut Cx<'_, A>, message: A::Message) {
        self.inner.message(cx, message);
    }

    fn connection_lost(&mut self, cx: &mut Cx<'_, A>, reason: &Reason) {
        self.inner.connection_lost(cx, reason);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_grow_from_the_initial_delay_and_never_exceed_the_maximum() {
        let backoff = Backoff {
            jitter: 0.0,
            ..Backoff::default()
        };
        let millis: Vec<u128> = (1..=7).map(|n| backoff.delay(n, 0.5).as_millis()).collect();
        assert_eq!(millis, [50, 100, 200, 400, 800, 1000, 1000]);
        let jittery = Backoff {
            jitter: 3.0,
            ..Backoff::default()
        };
        for failures in [1, 5, 6, 100, u32::MAX] {
            for chance in [0.0, 0.3, 1.0] {
                assert!(jittery.delay(failures, chance) <= jittery.max);
            }
        }
    }
}
