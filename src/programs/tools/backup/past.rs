//! Fetches a backup of earlier states of shards, which the nodes build from their history.

use std::collections::BTreeMap;

use super::fetch::{self, Leader};
use super::source::Source;
use crate::directory::past::flushes::{Flush, Listed};
use crate::tools::connection::{Connection, Reply, Target};
use crate::tools::failure::{ConnectionError, Failure};
use crate::tools::members;
use crate::tools::output::print_warning;
use crate::tools::streams::Output;

const LIST: &str = "BACKUP LIST FLUSHES";

/// Nodes, each with states of shards, as indices by shard.
pub(in crate::tools) type States<'o> = Vec<(Target<'o>, BTreeMap<u16, u64>)>;

/// A node, and the parts of flushes in its files.
pub(in crate::tools) struct Holder<'o> {
    pub(in crate::tools) target: Target<'o>,
    pub(in crate::tools) flushes: Vec<Listed>,
}

impl Holder<'_> {
    /// Whether its files have this state of a shard, which a flush follows.
    pub(in crate::tools) fn can_restore(&self, shard: u16, before: u64) -> bool {
        (self.flushes.iter())
            .any(|it| it.is_restorable && (it.part.shard, it.part.before) == (shard, before))
    }

    /// Whether its files have a `SWAPDB` after this flush, of a database that the flush has emptied.
    pub(in crate::tools) fn has_swap_after(&self, flush: &Flush) -> bool {
        let is_of_flush = |it: &&Listed| flush.before.get(&it.part.shard) == Some(&it.part.before);
        self.flushes
            .iter()
            .filter(is_of_flush)
            .any(|it| it.is_swapped)
    }
}

/// Asks all members at once for their flushes. Prints a warning for each one that fails.
///
/// # Errors
/// All have failed.
pub(in crate::tools) fn holders<'o>(source: &Source<'o>) -> Result<Vec<Holder<'o>>, Failure> {
    let targets = match source.is_cluster {
        true => {
            // A flush is acknowledged before all shards have logged it. DBSIZE waits for them, if it is permitted.
            let target = source.target.with_default_timeout(members::TIMEOUT);
            _ = source.open(&target).map(|mut it| it.call(&["DBSIZE"]));
            let map = members::map(&mut source.open(&source.target)?)?;
            source.target.members(&map)
        }
        false => vec![source.target.clone()],
    };
    let ask = |target: &Target<'_>| {
        let mut connection = source.open(&target.with_default_timeout(members::TIMEOUT))?;
        connection.send(&["BACKUP", "LIST", "FLUSHES"])?;
        Ok(connection)
    };
    let asked: Vec<Result<Connection, ConnectionError>> = targets.iter().map(ask).collect();
    let (mut holders, mut errors) = (Vec::new(), Vec::new());
    for (target, connection) in targets.into_iter().zip(asked) {
        match connection.and_then(|mut it| parse(source.await_reply(&target, &mut it)?)) {
            Ok(flushes) => holders.push(Holder { target, flushes }),
            Err(ConnectionError::Interrupted) => return Err(ConnectionError::Interrupted.into()),
            Err(ConnectionError::Rejected(_, text)) if text.starts_with(b"ERR usage") => {
                errors.push(format!(
                    "{target} runs a release without {LIST}: upgrade it"
                ));
            }
            Err(error) => errors.push(error.message(&target)),
        }
    }
    if holders.is_empty() {
        return Err(Failure::error(errors.join("\n")));
    }
    errors.iter().for_each(|text| print_warning(text));
    Ok(holders)
}

fn parse(reply: Reply) -> Result<Vec<Listed>, ConnectionError> {
    let listed = match reply.checked(LIST)? {
        Reply::Value(ref value) => value
            .text()
            .and_then(|it| it.lines().map(Listed::parse).collect()),
        _ => None,
    };
    listed.ok_or_else(|| ConnectionError::Unexpected(LIST, "a line is invalid".to_owned()))
}

/// Lets each node save its states, and writes all of them to `output`.
pub(in crate::tools) fn fetch(
    source: &Source<'_>,
    states: States<'_>,
    output: &Output<'_>,
) -> Result<(), Failure> {
    fetch::with_sections(source, |fetch| {
        let (name, mut nodes) = (fetch::unique_name(), Vec::new());
        for (target, indices) in states {
            let mut connection = source.open(&target)?;
            let mut args = vec!["BACKUP".to_owned(), name.clone(), "AT".to_owned()];
            let numbers = indices
                .iter()
                .flat_map(|(&shard, &index)| [shard.into(), index]);
            args.extend(numbers.map(|it| it.to_string()));
            connection.send(&args)?;
            nodes.push(Leader {
                target,
                connection,
                shards: indices.into_keys().collect(),
            });
        }
        for node in nodes {
            let target = node.target.clone();
            let added = fetch.add_section(node, name.clone());
            added.map_err(|error| Failure::Exit(error.exit_code(), error.message(&target)))?;
        }
        fetch.copy_all(output)
    })
}
