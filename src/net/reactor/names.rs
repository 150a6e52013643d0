//! Host names of connectors: one lookup at a time for each, and the addresses that it had last.
//!
//! An attempt waits for a lookup, because the name may have moved. If the name server is silent, it goes on with the
//! last known addresses after [`PATIENCE`].

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use super::id::ConnectorId;

/// How long attempts wait for a lookup if the name has known addresses.
pub(super) const PATIENCE: Duration = Duration::from_millis(500);
/// Names whose addresses are kept.
const NAMES_MAX: usize = 4096;

/// A connector, and the addresses for its next attempt.
pub(super) type Resolved = (ConnectorId, io::Result<Vec<SocketAddr>>);

#[derive(Default)]
struct Name {
    known: Vec<SocketAddr>,
    is_looked_up: bool,
    /// Whether the lookup has taken longer than [`PATIENCE`].
    is_overdue: bool,
    waiting: Vec<ConnectorId>,
}

/// The names of a reactor.
#[derive(Default)]
pub(super) struct Names {
    names: BTreeMap<String, Name>,
    /// Attempts that can begin.
    pub(super) resolved: Vec<Resolved>,
}

impl Names {
    /// A connector needs the addresses of a name. Returns true if a lookup must be started.
    pub(super) fn request(&mut self, id: ConnectorId, name: &str) -> bool {
        if self.names.len() >= NAMES_MAX {
            self.names.retain(|_, it| it.is_looked_up);
        }
        let name = self.names.entry(name.to_owned()).or_default();
        match name.is_overdue && !name.known.is_empty() {
            true => self.resolved.push((id, Ok(name.known.clone()))),
            false => name.waiting.push(id),
        }
        !std::mem::replace(&mut name.is_looked_up, true)
    }

    /// [`PATIENCE`] has passed since a lookup was started.
    pub(super) fn on_overdue(&mut self, name: &str) {
        let Some(name) = self.names.get_mut(name) else {
            return;
        };
        name.is_overdue = true;
        if !name.known.is_empty() {
            let waiting = name.waiting.drain(..);
            (self.resolved).extend(waiting.map(|id| (id, Ok(name.known.clone()))));
        }
    }

    /// The lookup of a name has ended.
    pub(super) fn on_result(&mut self, name: &str, result: io::Result<Vec<SocketAddr>>) {
        let Some(name) = self.names.get_mut(name) else {
            return;
        };
        (name.is_looked_up, name.is_overdue) = (false, false);
        let failure = match result {
            Ok(addresses) => {
                name.known = addresses;
                io::ErrorKind::NotFound
            }
            Err(error) => {
                if !is_temporary(&error) {
                    name.known.clear();
                }
                error.kind()
            }
        };
        let addresses = || match name.known.is_empty() {
            true => Err(failure.into()),
            false => Ok(name.known.clone()),
        };
        let waiting = name.waiting.drain(..);
        self.resolved.extend(waiting.map(|id| (id, addresses())));
    }
}

/// Whether the name server has not answered. The standard library has only the text of `EAI_AGAIN`: that of glibc, or
/// of musl.
fn is_temporary(error: &io::Error) -> bool {
    let text = error.to_string();
    error.kind() == io::ErrorKind::TimedOut
        || text.contains("Temporary failure")
        || text.contains("Try again")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attempts(names: &mut Names) -> Vec<bool> {
        names.resolved.drain(..).map(|it| it.1.is_ok()).collect()
    }

    #[test]
    fn attempts_share_a_lookup_and_outlast_a_silent_name_server() {
        let (mut names, id) = (Names::default(), ConnectorId::new(0, 0));
        let address = SocketAddr::from(([10, 0, 0, 1], 1));
        assert!(names.request(id, "a:1"));
        assert!(!names.request(id, "a:1"));
        names.on_overdue("a:1");
        assert_eq!(attempts(&mut names), [false; 0], "nothing is known");
        names.on_result("a:1", Ok(vec![address]));
        assert_eq!(attempts(&mut names), [true, true]);

        assert!(names.request(id, "a:1"));
        assert_eq!(attempts(&mut names), [false; 0], "the name may have moved");
        names.on_overdue("a:1");
        assert!(!names.request(id, "a:1"));
        assert_eq!(attempts(&mut names), [true, true]);
        names.on_result("a:1", Err(io::ErrorKind::TimedOut.into()));

        names.request(id, "a:1");
        names.on_result("a:1", Err(io::ErrorKind::TimedOut.into()));
        assert_eq!(attempts(&mut names), [true]);
        names.request(id, "a:1");
        names.on_result("a:1", Err(io::ErrorKind::NotFound.into()));
        assert_eq!(attempts(&mut names), [false], "the name is gone");
    }
}
