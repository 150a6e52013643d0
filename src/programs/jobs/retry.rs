//! The retry loop of jobs and workers, and a client that repeats commands until the cluster has executed them.
//!
//! Every command must be one that can be executed twice. Scripts compare the state that their caller knows with the
//! stored one: so an attempt with an unknown outcome, after a lost connection or leader, is followed by another one,
//! and a late first attempt changes nothing.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use super::replies::is_temporary;
use super::scripts;
use crate::client::Client;
use crate::client::builder::Builder;
use crate::client::error::Error;
use crate::slot;
use crate::wire::decode::Value;

/// Pause between two attempts.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Repeats `attempt` after each [temporary](is_temporary) error, also if its outcome is unknown. `report` receives each
/// of these errors, and whether it is the first.
///
/// # Errors
/// The error is not temporary, `stop` is set, or `patience` has passed since the first error.
pub(super) fn repeat<T>(
    stop: &AtomicBool,
    patience: Duration,
    mut attempt: impl FnMut() -> Result<T, Error>,
    mut report: impl FnMut(&Error, bool),
) -> Result<T, Error> {
    let mut failing_since = None;
    loop {
        let error = match attempt() {
            Err(error) if is_temporary(&error) && !stop.load(Ordering::Relaxed) => error,
            result => return result,
        };
        report(&error, failing_since.is_none());
        if failing_since.get_or_insert_with(Instant::now).elapsed() >= patience {
            return Err(error);
        }
        thread::sleep(RETRY_PAUSE);
    }
}

/// A client that waits until the cluster is reachable and accepts writes.
#[derive(Debug)]
pub(super) struct RetryingClient {
    config: Builder,
    /// `None` until a node was reached.
    client: Option<Client>,
    /// Ends the waiting.
    stop: Arc<AtomicBool>,
}

impl RetryingClient {
    /// A client that does not wait any more once `stop` is set.
    pub(super) fn new(config: &Builder, stop: &Arc<AtomicBool>) -> RetryingClient {
        RetryingClient {
            config: config.clone(),
            client: None,
            stop: Arc::clone(stop),
        }
    }

    /// Runs a script; see [`RetryingClient::call`].
    pub(super) fn eval(
        &mut self,
        script: &str,
        keys: &[&str],
        args: &[&[u8]],
    ) -> Result<Value, Error> {
        let count = keys.len().to_string();
        self.call(&scripts::eval_words(script, &count, keys, args))
    }

    /// Sends a command until it was executed, and returns its reply.
    ///
    /// # Errors
    /// The cluster rejects the command, or it is not available and `stop` is set.
    pub(super) fn call<A: AsRef<[u8]>>(&mut self, args: &[A]) -> Result<Value, Error> {
        let attempt = || {
            let client = match self.client.take() {
                Some(client) => client,
                None => self.config.clone().connect()?,
            };
            self.client.insert(client).call(args)
        };
        let mut has_waited = false;
        let reply = repeat(&self.stop, Duration::MAX, attempt, |error, is_first| {
            has_waited = true;
            if is_first {
                log::warn!("waiting for the cluster: {error}");
            }
        })?;
        if has_waited {
            log::info!("the cluster is available again");
        }
        Ok(reply)
    }
}

/// The name of a key with data about `key`, in the same shard: `marline:PURPOSE:{KEY}:NAME`.
///
/// # Errors
/// There is no such name, because `key` contains braces that are not a hash tag.
pub(super) fn companion(purpose: &str, key: &str, name: &str) -> Result<String, String> {
    let names = [
        format!("marline:{purpose}:{key}:{name}"),
        format!("marline:{purpose}:{{{key}}}:{name}"),
    ];
    let is_beside = |name: &String| slot::of_key(name.as_bytes()) == slot::of_key(key.as_bytes());
    names.into_iter().find(is_beside).ok_or_else(|| {
        format!("'{key}' cannot be used: a brace in its name is not part of a {{hash tag}}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn companions_are_in_the_slot_of_their_key() {
        let name = |key| companion("feed", key, "web1:/var/log/{a}");
        assert_eq!(
            name("logs").as_deref(),
            Ok("marline:feed:{logs}:web1:/var/log/{a}")
        );
        assert_eq!(
            name("{x}logs").as_deref(),
            Ok("marline:feed:{x}logs:web1:/var/log/{a}")
        );
        assert!(name("{}logs").is_err() && name("a}logs").is_err());
    }

    /// Positions are stored under such names. With another one, a file would be appended again.
    #[test]
    fn a_name_that_is_in_the_slot_by_chance_has_no_braces() {
        assert_eq!(
            companion("feed", "logs", "web1:/109904.log").as_deref(),
            Ok("marline:feed:logs:web1:/109904.log")
        );
    }
}
