//! The last entries of the members that are still running, and which of them `marline recover` needs.

use std::collections::BTreeMap;

use crate::client::error::Cause;
use crate::client::stream::is_tls_error;
use crate::config::environment;
use crate::directory::recover::{self, LastEntries};
use crate::shard::state::LastEntry;
use crate::tools::connection::Target;
use crate::tools::failure::ConnectionError;
use crate::tools::members::{self, Replica};
use crate::tools::offline::CommandLine;
use crate::tools::options::{Mode, connection_options};
use crate::topology::map::{Map, NodeId, shard_name};

/// Most shards that a message lists for a node.
const LISTED_MAX: usize = 8;
/// The reply of a standalone node to the commands of clusters.
const STANDALONE: &[u8] = b"ERR This instance has cluster support disabled";

/// What the running members of a cluster report.
#[derive(Debug, Default)]
pub(in crate::tools) struct Survey {
    pub(in crate::tools) last_entries: BTreeMap<NodeId, LastEntries>,
    /// Members that are running but do not report their last entries, with the reason.
    pub(in crate::tools) unknown: BTreeMap<NodeId, String>,
}

impl Survey {
    /// Asks all members of `map`.
    pub(in crate::tools) fn of(target: &Target<'_>, map: &Map) -> Survey {
        let members: Vec<_> = map.nodes.clone().into_iter().collect();
        let mut survey = Survey::default();
        for (node, state) in members::query_all(target, &members) {
            let entries = match state {
                Ok(Some((theirs, replicas, _))) if theirs.cluster == map.cluster => {
                    Ok(last_entries(&replicas))
                }
                Ok(_) => continue,
                Err(ConnectionError::Cause(Cause::Connect(error))) if !is_tls_error(&error) => {
                    continue;
                }
                // A new machine has the address of a lost member, and none of its entries.
                Err(ConnectionError::Rejected(_, text)) if text.starts_with(STANDALONE) => continue,
                Err(ConnectionError::Rejected(_, text)) => {
                    Err(String::from_utf8_lossy(&text).into_owned())
                }
                Err(_) => Err("there is no valid reply; check the options for TLS".to_owned()),
            };
            match entries {
                Ok(entries) => drop(survey.last_entries.insert(node, entries)),
                Err(reason) => drop(survey.unknown.insert(node, reason)),
            }
        }
        survey
    }

    /// Asks all members of `map`, with the options of a command line.
    pub(super) fn ask(line: &CommandLine, map: &Map) -> Result<Survey, String> {
        let options = connection_options(&line.matches, environment::variable, Mode::Session)?;
        let target = Target::read(&options)?.with_default_timeout(members::TIMEOUT);
        Ok(Survey::of(&target, map))
    }

    /// The node to recover, and the further ones that it needs, each with its shards. The node is one that needs the
    /// fewest shards of others; `own` if possible.
    pub(in crate::tools) fn best(
        &self,
        own: NodeId,
    ) -> Option<(NodeId, BTreeMap<NodeId, Vec<u16>>)> {
        let nodes = self.last_entries.iter();
        let nodes =
            nodes.map(|(&node, entries)| (node, recover::later_nodes(entries, &self.last_entries)));
        nodes
            .min_by_key(|(node, later)| (later.values().map(Vec::len).sum::<usize>(), *node != own))
    }
}

fn last_entries(replicas: &[Replica]) -> LastEntries {
    let entry = |replica: &Replica| {
        let entry = LastEntry {
            term: replica.last_term,
            index: replica.index,
        };
        (replica.shard, entry)
    };
    replicas.iter().map(entry).collect()
}

/// Names the nodes that have later entries, and their shards.
pub(in crate::tools) fn later_text(map: &Map, later: &BTreeMap<NodeId, Vec<u16>>) -> String {
    let nodes = later.iter().map(|(&node, shards)| {
        let mut names: Vec<String> = shards
            .iter()
            .take(LISTED_MAX)
            .map(|it| shard_name(*it))
            .collect();
        names.extend((shards.len() > LISTED_MAX).then(|| "…".to_owned()));
        let noun = if shards.len() == 1 { "shard" } else { "shards" };
        format!(
            "{} has later entries of {noun} {}",
            map.describe(node),
            names.join(", ")
        )
    });
    nodes.collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Term and index of the last entry of the shards 0, 1 … on the nodes 1, 2 …
    fn survey(nodes: &[&[(u64, u64)]]) -> Survey {
        let entries = |shards: &&[(u64, u64)]| {
            let entries = shards
                .iter()
                .map(|&(term, index)| LastEntry { term, index });
            (0..).zip(entries).collect()
        };
        Survey {
            last_entries: (1..).zip(nodes.iter().map(entries)).collect(),
            ..Survey::default()
        }
    }

    #[test]
    fn a_later_term_counts_before_a_longer_log() {
        assert_eq!(
            survey(&[&[(2, 5_000)], &[(3, 1_000)]]).best(1),
            Some((2, BTreeMap::new()))
        );
        assert_eq!(
            survey(&[&[(3, 7)], &[(3, 8)]]).best(1),
            Some((2, BTreeMap::new()))
        );
        assert_eq!(
            survey(&[&[(3, 7)], &[(3, 7)]]).best(2),
            Some((2, BTreeMap::new()))
        );
    }

    #[test]
    fn the_best_node_needs_the_shards_in_which_others_are_ahead() {
        let survey = survey(&[
            &[(2, 9), (4, 1), (1, 1), (1, 1)],
            &[(3, 1), (2, 9), (1, 2)],
            &[(3, 1), (3, 1)],
        ]);
        assert_eq!(survey.best(3), Some((1, [(2, vec![0, 2])].into())));
    }
}
