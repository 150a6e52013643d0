//! Reports the lag to each node of the source, whose health then shows also a standby site that is down altogether.

use std::collections::BTreeMap;
use std::thread;

use crate::catalog::standby::Record;
use crate::client::cluster_id::ClusterId;
use crate::tools::connection::{Connection, Target};
use crate::tools::failure::ConnectionError;
use crate::tools::members;
use crate::tools::output::print_warning;

/// The nodes of the source.
pub(super) struct LagReports<'o> {
    nodes: Vec<Target<'o>>,
    /// By address.
    connections: BTreeMap<String, Connection>,
    has_warned: bool,
}

impl<'o> LagReports<'o> {
    pub(super) fn new(nodes: Vec<Target<'o>>) -> LagReports<'o> {
        LagReports {
            nodes,
            connections: BTreeMap::new(),
            has_warned: false,
        }
    }

    /// Sends the lag to the nodes that are reachable, in parallel.
    pub(super) fn send(&mut self, record: &Record) {
        let lag_s = record.lag_s(record.reported_ms).to_string();
        let lag_s_max = record.lag_s_max.to_string();
        let words = ["REPL", "STANDBY", "LAG", &record.target, &lag_s, &lag_s_max];
        let mut open = std::mem::take(&mut self.connections);
        thread::scope(|scope| {
            let mut threads = Vec::new();
            for node in &self.nodes {
                let connection = open.remove(&node.to_string());
                threads.push((node, scope.spawn(move || call(node, connection, &words))));
            }
            for (node, thread) in threads {
                match thread.join().expect("a report does not panic") {
                    Ok(connection) => _ = self.connections.insert(node.to_string(), connection),
                    Err(error @ ConnectionError::Rejected(..))
                        if !error.is_temporary() && !self.has_warned =>
                    {
                        self.has_warned = true;
                        print_warning(&format!(
                            "the source does not show the lag: {}",
                            error.message(node)
                        ));
                    }
                    Err(_) => {}
                }
            }
        });
        self.find_members();
    }

    /// Updates the nodes. A member that gets no reports would have a warning.
    fn find_members(&mut self) {
        let Some(mut entry) = self.connections.first_entry() else {
            return;
        };
        let id = self.nodes[0].cluster().expected().id();
        if id.is_some_and(ClusterId::is_standalone) {
            return;
        }
        match members::map(entry.get_mut()) {
            Ok(map) => self.nodes = self.nodes[0].members(&map),
            Err(_) => drop(entry.remove()),
        }
    }
}

fn call(
    node: &Target<'_>,
    connection: Option<Connection>,
    words: &[&str],
) -> Result<Connection, ConnectionError> {
    let open = || Connection::open(&node.with_default_timeout(members::TIMEOUT), None);
    let mut connection = connection.map_or_else(open, Ok)?;
    connection.call(words)?.checked("REPL STANDBY LAG")?;
    Ok(connection)
}
