//! `marline backup`: fetches a backup of a node, or of all shards of a cluster, into a local file.
//!
//! ```text
//!   BACKUP name [shard ...]   each leader creates a backup of its shards, in its data directory
//!   BACKUP READ name …        copies them in pieces to a temporary file, one after the other
//!   verify that file          all checksums, and that no shard is missing
//!   BACKUP REMOVE name        deletes the backups from the nodes
//!   sync, rename, sync        FILE exists and is complete
//!   BACKUP STORED AGE …       the health of the cluster knows of it
//! ```
//!
//! A leader without a quorum creates none, so that a backup contains every acknowledged write. The tool waits a while
//! for leaders to be elected, and fails if a shard has none.
//!
//! After a failure there is no new file. An existing file is never replaced. An encrypted backup is
//! verified without its keys, which the tool does not need.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use indicatif::ProgressBar;

use super::source::{PROBE_TIMEOUT, Source};
use super::{cut, verify};
use crate::directory::backup::{self, Backup};
use crate::disk::encryption::Keyring;
use crate::tools::connection::{Connection, Reply, Target};
use crate::tools::failure::ConnectionError;
use crate::tools::failure::Failure;
use crate::tools::output::{counted, print_error, print_warning, progress_bar};
use crate::tools::streams::{Output, is_discarded, print_summary};
use crate::tools::{Tool, members, unix_time};
use crate::topology::map::Map;
use crate::wire::decode::Value;

/// Bytes of one `BACKUP READ`, the maximum of a node.
const READ_BYTES: u64 = 1 << 20;
/// How long to wait until every shard has a leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(20);
const LEADER_PAUSE: Duration = Duration::from_millis(500);

/// Creates a backup, stores it in `output`, and prints a summary. If there are keyrings, they must open it.
/// `on_verified` is called before the file gets its name.
pub(super) fn store(
    source: &Source<'_>,
    output: Output<'_>,
    keyrings: &[Arc<Keyring>],
    on_verified: impl FnOnce() -> Result<(), Failure>,
) -> Result<(), Failure> {
    let (begun, path) = (Instant::now(), output.path);
    let backup = fetch(source, &output, keyrings)?;
    if !keyrings.is_empty() && backup.sections.iter().any(|it| it.key_id == 0) {
        return Err(Failure::error(
            "a node has not encrypted the backup: start all nodes with --backup-keys FILE",
        ));
    }
    let name = output.written.name.clone();
    on_verified()?;
    output.finish()?;
    let took = begun.elapsed();
    let noted = match is_discarded(path) {
        true => Ok(()),
        false => note_stored(source, took),
    };
    if let Err(error) = noted {
        print_warning(&format!(
            "the health does not know of this backup: {}",
            error.message(&source.target)
        ));
    }
    let (bytes, content, seconds) = (backup.bytes, content(&backup), took.as_secs_f64());
    print_summary(
        path,
        &format!("{name}: {bytes} bytes, {content}, {seconds:.1} s\n"),
    );
    Ok(())
}

fn note_stored(source: &Source<'_>, age: Duration) -> Result<(), ConnectionError> {
    let mut connection = source.open(&source.target.with_default_timeout(LEADER_TIMEOUT))?;
    connection
        .execute("BACKUP STORED", &["AGE", &age.as_secs().to_string()])
        .map(drop)
}

/// Creates a backup, writes it to `output`, and verifies it.
pub(in crate::tools) fn fetch(
    source: &Source<'_>,
    output: &Output<'_>,
    keyrings: &[Arc<Keyring>],
) -> Result<Backup, Failure> {
    with_sections(source, |fetch| fetch.run(output, keyrings))
}

/// Calls `run`, and then removes the sections that it has added from their nodes.
pub(super) fn with_sections<T>(source: &Source<'_>, run: impl FnOnce(&mut Fetch<'_>) -> T) -> T {
    let mut fetch = Fetch {
        sections: Vec::new(),
        source,
        bar: progress_bar(None, "{spinner} {msg} {bytes} · {bytes_per_sec}"),
    };
    fetch.bar.set_message("creating the backup");
    let result = run(&mut fetch);
    fetch.bar.finish_and_clear();
    fetch.clean_up();
    result
}

/// The number of keys in a backup, or the key that it is encrypted with.
fn content(backup: &Backup) -> String {
    let shards = counted(backup.shards.into(), "shard");
    match backup.encrypted() {
        Some(id) => format!("{shards}, encrypted with key {id}"),
        None => format!("{shards}, {}", counted(backup.keys(), "key")),
    }
}

/// The shards that one node has saved.
struct Section {
    connection: Connection,
    /// Address of the node.
    node: String,
    /// Name of the backup on the node.
    name: String,
}

/// A node, and the shards that it is to save; without any, all.
pub(super) struct Leader<'o> {
    pub(super) target: Target<'o>,
    pub(super) connection: Connection,
    pub(super) shards: Vec<u16>,
}

impl Leader<'_> {
    fn request(&mut self, name: &str) -> Result<(), ConnectionError> {
        let mut args = vec!["BACKUP".to_owned(), name.to_owned()];
        args.extend(self.shards.iter().map(ToString::to_string));
        self.connection.send(&args).map(drop)
    }
}

/// The sections of a backup on their nodes.
pub(super) struct Fetch<'s> {
    sections: Vec<Section>,
    source: &'s Source<'s>,
    bar: ProgressBar,
}

impl Fetch<'_> {
    fn run(&mut self, output: &Output<'_>, keyrings: &[Arc<Keyring>]) -> Result<Backup, Failure> {
        let target = &self.source.target;
        let mut connection = self.source.open(target)?;
        if self.source.is_cluster {
            let mut map = members::map(&mut connection)?;
            loop {
                let shards = map.shards;
                self.create_all(target, map)?;
                // Keys may have moved into shards that were added meanwhile.
                let mut maps = self
                    .sections
                    .iter_mut()
                    .filter_map(|it| members::map(&mut it.connection).ok());
                let Some(grown) = maps.find(|it| it.shards > shards) else {
                    break;
                };
                map = grown;
                self.clean_up();
            }
        } else {
            let (target, shards) = (target.clone(), Vec::new());
            self.create(Leader {
                target,
                connection,
                shards,
            })?;
        }
        self.copy_all(output)?;
        self.bar.set_message("verifying");
        let verified = verify::read(&output.written, keyrings);
        verified.map_err(|damage| {
            Failure::error(match damage.is_corruption || keyrings.is_empty() {
                true => format!("the fetched backup is damaged: {damage}; try again"),
                false => format!("the keyring does not open the backup: {damage}; give all nodes this keyring as --backup-keys"),
            })
        })
    }

    /// Creates a backup on one node.
    fn create(&mut self, mut leader: Leader<'_>) -> Result<(), ConnectionError> {
        let name = unique_name();
        leader.request(&name)?;
        self.add_section(leader, name)
    }

    /// Waits for a backup that was requested.
    pub(super) fn add_section(
        &mut self,
        Leader {
            target,
            mut connection,
            ..
        }: Leader<'_>,
        name: String,
    ) -> Result<(), ConnectionError> {
        let (node, created) = (
            target.to_string(),
            self.source.await_reply(&target, &mut connection),
        );
        if created.is_err() {
            print_leftover(&node);
        }
        created?.checked("BACKUP")?;
        self.sections.push(Section {
            connection,
            node,
            name,
        });
        Ok(())
    }

    /// Creates the backups of all leaders at one moment, or none.
    fn create_together(&mut self, mut leaders: Vec<Leader<'_>>) -> Result<(), ConnectionError> {
        let open = |it: &Leader<'_>| {
            self.source
                .open(&it.target.with_default_timeout(PROBE_TIMEOUT))
        };
        let mut others: Vec<Connection> = leaders.iter().map(open).collect::<Result<_, _>>()?;
        let (name, mut sent) = (unique_name(), 0);
        let timeout = leaders.first().and_then(|it| it.target.given_timeout());
        let mut result = cut::take(&mut others, &name, timeout, || {
            leaders
                .iter_mut()
                .try_for_each(|it| it.request(&name).map(|()| sent += 1))
        });
        for leader in leaders.into_iter().take(sent) {
            result = self.add_section(leader, name.clone()).and(result);
        }
        if result.is_err() {
            self.clean_up();
        }
        result
    }

    /// Creates backups of all shards of a cluster, each on its leader.
    fn create_all(&mut self, target: &Target<'_>, mut map: Map) -> Result<(), Failure> {
        let begun = Instant::now();
        let mut missing: BTreeSet<u16> = (0..map.shards).collect();
        loop {
            // A round that has waited for a frozen leader is followed by one that finds its successor.
            let is_last = begun.elapsed() >= LEADER_TIMEOUT;
            let (mut errors, mut leaders, has_loans) = (Vec::new(), Vec::new(), needs_cut(&map));
            for member in map.nodes.clone().into_values() {
                let target = target.with_address(member.address);
                let found = self.find_leader(&target, &missing, &mut map);
                let Some(leader) = tolerate(found, &target, &mut errors)?.flatten() else {
                    continue;
                };
                let shards = leader.shards.clone();
                if has_loans {
                    leaders.push(leader);
                } else if tolerate(self.create(leader), &target, &mut errors)?.is_none() {
                    continue;
                }
                missing.retain(|shard| !shards.contains(shard));
            }
            if missing.is_empty()
                && has_loans == needs_cut(&map)
                && (!has_loans
                    || tolerate(self.create_together(leaders), target, &mut errors)?.is_some())
            {
                return Ok(());
            }
            if is_last {
                return Err(without_leader(&missing, &errors));
            }
            if needs_cut(&map) {
                self.clean_up();
                missing = (0..map.shards).collect();
            }
            thread::sleep(LEADER_PAUSE);
        }
    }

    /// The node of `target`, if it leads some of the `missing` shards. Updates the map if that of the node is newer.
    fn find_leader<'o>(
        &self,
        target: &Target<'o>,
        missing: &BTreeSet<u16>,
        map: &mut Map,
    ) -> Result<Option<Leader<'o>>, ConnectionError> {
        if missing.is_empty() {
            return Ok(None);
        }
        let mut connection = self
            .source
            .open(&target.with_default_timeout(members::TIMEOUT))?;
        let theirs = members::map(&mut connection)?;
        if theirs.epoch > map.epoch {
            *map = theirs;
        }
        let replicas = members::replicas(&mut connection)?;
        let led = replicas.iter().filter(|replica| replica.is_leader);
        let led = led.map(|replica| replica.shard);
        let shards: Vec<u16> = led.filter(|shard| missing.contains(shard)).collect();
        Ok((!shards.is_empty()).then(|| Leader {
            target: target.clone(),
            connection,
            shards,
        }))
    }

    /// Appends all sections to the output.
    pub(super) fn copy_all(&mut self, output: &Output<'_>) -> Result<(), Failure> {
        self.bar.set_message("fetching");
        (0..self.sections.len()).try_for_each(|at| self.copy(at, output))
    }

    /// Appends a section to the output.
    fn copy(&mut self, section: usize, output: &Output<'_>) -> Result<(), Failure> {
        let Section {
            connection, name, ..
        } = &mut self.sections[section];
        let mut offset = 0;
        loop {
            let (at, count) = (offset.to_string(), READ_BYTES.to_string());
            let reply = connection.execute("BACKUP READ", &[name, &at, &count])?;
            let Reply::Value(Value::Bulk(bytes)) = reply else {
                let message = "unexpected reply to BACKUP READ: it is not a string";
                return Err(Failure::error(message));
            };
            if bytes.is_empty() {
                return Ok(());
            }
            output.write(&bytes)?;
            offset += bytes.len() as u64;
            self.bar.inc(bytes.len() as u64);
        }
    }

    /// Removes the backups from the nodes.
    fn clean_up(&mut self) {
        for mut section in self.sections.drain(..) {
            let args = ["BACKUP", "REMOVE", &section.name];
            let removed = section.connection.call(&args);
            if !matches!(removed, Ok(reply) if reply.error().is_none()) {
                print_leftover(&section.node);
            }
        }
    }
}

/// Whether units may have keys of several shards.
fn needs_cut(map: &Map) -> bool {
    map.shards > 1
}

/// Adds an error that another attempt may avoid to `errors`.
///
/// # Errors
/// Ctrl-C, or a permission or a keyring is missing.
fn tolerate<T>(
    result: Result<T, ConnectionError>,
    target: &Target<'_>,
    errors: &mut Vec<String>,
) -> Result<Option<T>, Failure> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(ConnectionError::Interrupted) => Err(ConnectionError::Interrupted.into()),
        Err(ConnectionError::Rejected(command, text))
            if text.starts_with(b"NOPERM") || text.starts_with(b"ERR backup-keys") =>
        {
            Err(Failure::error(
                ConnectionError::Rejected(command, text).message(target),
            ))
        }
        Err(error) => {
            errors.push(error.message(target));
            Ok(None)
        }
    }
}

/// Reports a backup on a node that could not be removed.
fn print_leftover(node: &str) {
    let hint = format!("{node} may still have its copy, until it notices the closed connection");
    print_error(Tool::Backup, &hint);
}

/// The failure if shards have no leader. `errors`: of members that do not reply.
fn without_leader(missing: &BTreeSet<u16>, errors: &[String]) -> Failure {
    if missing.is_empty() {
        return Failure::error(format!(
            "the shards cannot be saved at one moment:\n  {}",
            errors.join("\n  ")
        ));
    }
    let shards: Vec<String> = missing.iter().map(u16::to_string).collect();
    let mut message = format!(
        "these shards have no leader that can save them: {}",
        shards.join(", ")
    );
    for error in errors {
        message.push_str(&format!("\n  {error}"));
    }
    message.push_str(
        "\nStart the missing nodes. If most of them are lost, stop the others and import what these have into a new \
         cluster: marline import --incomplete HOST:PORT DATA-DIRECTORY",
    );
    Failure::error(message)
}

/// A name that no other backup of the node has.
pub(super) fn unique_name() -> String {
    backup::fetched_name(unix_time().as_secs(), fastrand::u64(..))
}
