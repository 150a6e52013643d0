//! `marline backup`: fetches a backup of a node, or of all shards of a cluster, into a local file.
//!
//! ```text
//!   BACKUP name [shard ...]   each leader creates a backup of its shards, in its data directory
//!   BACKUP READ name …        copies them in pieces to a temporary file, one after the other
//!   verify that file          all checksums, and that no shard is missing
//!   sync, rename, sync        FILE exists and is complete
//!   BACKUP REMOVE name        deletes the backups from the nodes
//! ```
//!
//! A leader without a quorum creates none, so that a backup contains every acknowledged write. The tool waits a while
//! for leaders to be elected, and fails if a shard has none.
//!
//! After a failure there is no new file. An existing file is never replaced. An encrypted backup is
//! verified without its keys, which the tool does not need.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::thread;
use std::time::{Duration, Instant};

use indicatif::ProgressBar;

use crate::data::backup::{self, Backup};
use crate::data::opening;
use crate::disk::Disk;
use crate::disk::real::RealDisk;
use crate::tools::connection::{Connection, Reply, Target};
use crate::tools::failure::ConnectionError;
use crate::tools::failure::Failure;
use crate::tools::files::Temporary;
use crate::tools::options::Options;
use crate::tools::output::{counted, print, print_error, progress_bar};
use crate::tools::{EXIT_OK, Tool, interrupt_flag, members, unix_time};
use crate::topology::map::{Map, NodeId};
use crate::wire::decode::Value;

/// Bytes of one `BACKUP READ`, the maximum of a node.
const READ_BYTES: u64 = 1 << 20;
/// How long to wait until every shard has a leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(20);
const LEADER_PAUSE: Duration = Duration::from_millis(500);

/// Creates a backup and fetches it to `path`.
pub(in crate::tools) fn run(options: &Options, path: &Path) -> Result<i32, Failure> {
    let begun = Instant::now();
    let backup = fetch(options, path)?;
    let seconds = begun.elapsed().as_secs_f64();
    let (path, bytes, content) = (path.display(), backup.bytes, content(&backup));
    print(format!("{path}: {bytes} bytes, {content}, {seconds:.1} s\n").as_bytes())?;
    Ok(EXIT_OK)
}

/// As [`run`], without a summary.
pub(in crate::tools) fn fetch(options: &Options, path: &Path) -> Result<Backup, Failure> {
    let (disk, _) = opening::open_parent(path).map_err(Failure::error)?;
    require_absent(path)?;
    let mut fetch = Fetch {
        sections: Vec::new(),
        interrupt: interrupt_flag(),
        disk: Arc::new(disk),
        temporary: Temporary::beside(path),
        bar: progress_bar(None, "{spinner} {msg} {bytes} · {bytes_per_sec}"),
    };
    let result = fetch.run(&Target::new(options)?, path);
    fetch.bar.finish_and_clear();
    fetch.clean_up();
    result
}

/// Fails if the file exists.
pub(in crate::tools) fn require_absent(path: &Path) -> Result<(), Failure> {
    match path.symlink_metadata() {
        Err(_) => Ok(()),
        Ok(_) => Err(Failure::error(format!(
            "{} already exists; choose another name",
            path.display()
        ))),
    }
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

struct Fetch {
    sections: Vec<Section>,
    /// Set by Ctrl-C.
    interrupt: Arc<AtomicBool>,
    /// Directory of the file.
    disk: Arc<RealDisk>,
    /// The file until it is complete.
    temporary: Temporary,
    bar: ProgressBar,
}

impl Fetch {
    fn run(&mut self, target: &Target<'_>, path: &Path) -> Result<Backup, Failure> {
        let failed = |error: io::Error| Failure::error(error.to_string());
        self.bar.set_message("creating the backup");
        let mut connection = Connection::open(target, Some(&self.interrupt))?;
        match members::map(&mut connection) {
            Ok(map) => self.create_all(target, map)?,
            // The node is not in a cluster.
            Err(ConnectionError::Rejected(..)) => {
                self.create(connection, target.to_string(), &[])?;
            }
            Err(error) => return Err(error.into()),
        }
        self.bar.set_message("fetching");
        let mut end = 0;
        for at in 0..self.sections.len() {
            end = self.copy(at, end)?;
        }
        self.disk.sync(&self.temporary.name).map_err(failed)?;
        self.bar.set_message("verifying");
        let disk = Arc::clone(&self.disk) as Arc<dyn Disk>;
        let verified = backup::read(
            &disk,
            &self.temporary.name,
            &[],
            &mut |_| {},
            &mut |_, _, _| true,
        );
        let backup = verified.map_err(|mut damage| {
            damage.file = path.display().to_string();
            Failure::error(format!(
                "the fetched backup is damaged: {damage}; try again"
            ))
        })?;
        // Another process may have created the file in the meantime.
        require_absent(path)?;
        self.temporary.publish(path).map_err(failed)?;
        Ok(backup)
    }

    /// Creates a backup of these shards on their leader; without any, of all shards.
    fn create(
        &mut self,
        mut connection: Connection,
        node: String,
        shards: &[u16],
    ) -> Result<(), ConnectionError> {
        let name = unique_name();
        let shards = shards.iter().map(u16::to_string);
        let args = ["BACKUP".to_owned(), name.clone()]
            .into_iter()
            .chain(shards);
        let args: Vec<Vec<u8>> = args.map(String::into_bytes).collect();
        connection.send(&args)?;
        // The time depends on the amount of data, so there is no timeout.
        let created = connection.receive_within(None);
        if created.is_err() {
            print_leftover(&node, &name);
        }
        created?.checked("BACKUP")?;
        self.sections.push(Section {
            connection,
            node,
            name,
        });
        Ok(())
    }

    /// Creates backups of all shards of a cluster, each on its leader.
    fn create_all(&mut self, target: &Target<'_>, mut map: Map) -> Result<(), Failure> {
        let begun = Instant::now();
        let mut missing: BTreeSet<u16> = (0..map.shards).collect();
        loop {
            let mut errors = BTreeMap::new();
            for (id, member) in map.nodes.clone() {
                let target = target.with_address(member.address);
                let created = self.create_led(&target, &mut missing, &mut map);
                match created {
                    Err(ConnectionError::Interrupted) => {
                        return Err(ConnectionError::Interrupted.into());
                    }
                    Err(error) => drop(errors.insert(id, error.message(&target))),
                    Ok(()) => {}
                }
            }
            if missing.is_empty() {
                return Ok(());
            }
            if begun.elapsed() >= LEADER_TIMEOUT {
                return Err(without_leader(&missing, &errors));
            }
            thread::sleep(LEADER_PAUSE);
        }
    }

    /// Creates a backup of those `missing` shards that the node of `target` leads. Updates the map if that of the node
    /// is newer.
    fn create_led(
        &mut self,
        target: &Target<'_>,
        missing: &mut BTreeSet<u16>,
        map: &mut Map,
    ) -> Result<(), ConnectionError> {
        if missing.is_empty() {
            return Ok(());
        }
        let target = target.with_default_timeout(members::TIMEOUT);
        let mut connection = Connection::open(&target, Some(&self.interrupt))?;
        let theirs = members::map(&mut connection)?;
        if theirs.epoch > map.epoch {
            *map = theirs;
        }
        let replicas = members::replicas(&mut connection)?;
        let led = replicas.iter().filter(|replica| replica.is_leader);
        let led = led.map(|replica| replica.shard);
        let led: Vec<u16> = led.filter(|shard| missing.contains(shard)).collect();
        if !led.is_empty() {
            self.create(connection, target.to_string(), &led)?;
            missing.retain(|shard| !led.contains(shard));
        }
        Ok(())
    }

    /// Copies a section to the temporary file at `offset`. Returns where it ends.
    fn copy(&mut self, section: usize, mut offset: u64) -> Result<u64, Failure> {
        let failed = |error: io::Error| Failure::error(error.to_string());
        let Section {
            connection, name, ..
        } = &mut self.sections[section];
        let begin = offset;
        loop {
            let (at, count) = ((offset - begin).to_string(), READ_BYTES.to_string());
            let args = words(&["BACKUP", "READ", name, &at, &count]);
            let reply = connection.call(&args)?.checked("BACKUP READ")?;
            let Reply::Value(Value::Bulk(bytes)) = reply else {
                let message = "unexpected reply to BACKUP READ: it is not a string";
                return Err(Failure::error(message));
            };
            if bytes.is_empty() {
                return Ok(offset);
            }
            (self.disk.write(&self.temporary.name, offset, &bytes)).map_err(failed)?;
            offset += bytes.len() as u64;
            self.bar.set_position(offset);
        }
    }

    /// Removes the backups from the nodes.
    fn clean_up(&mut self) {
        for section in &mut self.sections {
            let args = words(&["BACKUP", "REMOVE", &section.name]);
            let removed = section.connection.call(&args);
            if !matches!(removed, Ok(reply) if reply.error().is_none()) {
                print_leftover(&section.node, &section.name);
            }
        }
    }
}

/// Reports a backup on a node that could not be removed.
fn print_leftover(node: &str, name: &str) {
    let hint = format!(
        "{node} may still have its copy; remove it there with: marline cli backup remove {name}"
    );
    print_error(Tool::Backup, &hint);
}

/// The failure if shards have no leader. `errors`: of members that do not reply.
fn without_leader(missing: &BTreeSet<u16>, errors: &BTreeMap<NodeId, String>) -> Failure {
    let shards: Vec<String> = missing.iter().map(u16::to_string).collect();
    let mut message = format!(
        "these shards have no leader that can save them: {}",
        shards.join(", ")
    );
    for error in errors.values() {
        message.push_str(&format!("\n  {error}"));
    }
    message.push_str(
        "\nStart the missing nodes. If most of them are lost, stop the others and import what these have into a new \
         cluster: marline import --incomplete HOST:PORT DATA-DIRECTORY",
    );
    Failure::error(message)
}

/// A name that no other backup of the node has.
fn unique_name() -> String {
    let seconds = unix_time().as_secs();
    format!("fetched-{seconds}-{:016x}", fastrand::u64(..))
}

fn words(words: &[&str]) -> Vec<Vec<u8>> {
    words.iter().map(|word| word.as_bytes().to_vec()).collect()
}
