//! `marline recover DIR [DIR ...]`: continues a cluster that has lost its majority with one remaining node.
//!
//! The tool must not lose more writes than the failure has. It takes each shard from the best of the directories that
//! it is given, and refuses if a member that is still running has a later entry. [`survey`] asks those members.
//!
//! [`in_place`] continues with all remaining nodes instead.

mod drop_catalog;
mod drop_damaged;
mod in_place;
pub(super) mod survey;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use super::EXIT_OK;
use super::offline::{CommandLine, ToolError, print, run_tool, secret, usage_error};
use super::options::table;
use crate::directory::opening;
use crate::directory::recover::{self, Recovered, Survivor};
use crate::disk::Disk;
use crate::disk::encryption::Keyring;
use crate::topology::map::shard_name;
use survey::Survey;

const USAGE: &str = "\
Usage: marline recover DIR [OTHER-DIR ...] [--encryption-keys FILE ...] [--force]
       marline recover --report DIR > REPORT
       marline recover --plan REPORT ... [--incomplete]
       marline recover --apply DIR REPORT ... [--incomplete]
       marline recover --cancel DIR
       marline recover --drop-damaged DIR
       marline recover --drop-catalog DIR

The first form turns the data directory of a stopped member into a new cluster of that one node,
with its keys, users and functions. Use it only if most members are lost for good, and on one node
only: writes that had not reached this node are lost. The node needs the memory for all keys.

If several members remain, also name the directories of the others, or copies of them. They are
only read. Each shard is taken from the directory whose last entry has the highest term, then the
highest index. Give one keyring for all directories, or one for each. The tool also asks the members
that are still running, and changes nothing if one of them has a later entry, or cannot be compared.

Then start the node as before, and the others with empty directories. Former members are refused.

The next four forms recover a cluster in place: each remaining node keeps its shards.
  1. Stop all remaining nodes, and run --report on each. Collect the reports, in one file or several.
  2. --plan prints which shards may have lost writes. Up to here, --cancel reverts the first step.
  3. Run --apply on each of these nodes, with all reports; - is stdin. This cannot be undone: the
     writes that only the lost nodes have are lost, even if those nodes return.
  4. Start the nodes as before. They copy the shards that have too few replicas.
Each step can be repeated. Encrypted nodes need their --encryption-keys, and common --backup-keys.

--drop-damaged is for a stopped standalone node with a damaged value file. It prints and removes the
keys whose values are lost. marline check prints the same keys, and changes nothing.

--drop-catalog is for a stopped standalone node whose file catalog is lost or damaged, or whose stored
password is forgotten. The node keeps its keys, and starts without stored users, passwords, function
libraries, SQL tables and shared settings.

Exit codes: 0 recovered · 1 failed · 2 usage";

/// Runs the tool with the arguments after `marline recover`, and returns the exit code.
pub fn run(args: &[String]) -> i32 {
    run_tool(
        "recover",
        USAGE,
        &table::of_offline("recover"),
        args,
        recover,
    )
}

fn recover(line: &CommandLine) -> Result<i32, ToolError> {
    match in_place::Step::of(line)? {
        Some(step) => step.run(line),
        None => recover_directory(line),
    }
}

fn recover_directory(line: &CommandLine) -> Result<i32, ToolError> {
    let Some((directory, others)) = line.matches.free.split_first() else {
        return Err(usage_error("expected one argument or more: DIR"));
    };
    let (directory, keyrings) = (
        Path::new(directory),
        line.matches.opt_strs("encryption-keys"),
    );
    if keyrings.len() > 1 && keyrings.len() != others.len() + 1 {
        return Err(usage_error("a node has one keyring"));
    }
    opening::open_existing(directory)?;
    let (mut files, _lock) = opening::open_for_tool(directory)?;
    let open = |path| opening::open_keyring(Path::new(path), false, 0);
    let keyrings = keyrings.iter().map(open).collect::<Result<Vec<_>, _>>()?;
    files.keys = keyrings.first().cloned();
    let mut survivor = Survivor::load(&files.disk, &|id| files.secret(id))?;
    // By the name of its member.
    let mut directories = BTreeMap::from([(survivor.name().to_owned(), String::new())]);
    for (at, path) in others.iter().enumerate() {
        let keys = keyrings.get(at + 1).or(keyrings.first());
        let other = load_other(Path::new(path), keys.map(|keys| &*keys.keyring));
        let taken = other.and_then(|other| {
            directories.insert(other.name().to_owned(), path.clone());
            survivor.take_later(other)
        });
        taken.map_err(|error| format!("{path}: {error}"))?;
    }
    compare_with_running(line, &survivor, |name| directories.contains_key(name))?;
    let taken = survivor.taken.clone();
    let Recovered {
        map,
        keys,
        warnings,
    } = survivor.recover(&files)?;
    for text in warnings {
        line.warn(&text);
    }
    for (shard, name) in taken {
        print(&format!(
            "shard {}: taken from {}, which has a later entry",
            shard_name(shard),
            directories[&name]
        ));
    }
    let cluster = map.cluster;
    print(&format!(
        "recovered {keys} keys into the new cluster {cluster:016x}"
    ));
    for member in map.nodes.values() {
        let address = &member.address;
        print(&format!(
            "start this node as before, then the others with empty directories and --join {address}"
        ));
    }
    print(&format!(
        "to resume scheduled backups, run marline backup once with --cluster-id {cluster:016x} on their directory"
    ));
    Ok(EXIT_OK)
}

fn load_other(directory: &Path, keyring: Option<&Keyring>) -> Result<Survivor, String> {
    let disk = opening::open_existing(directory)?;
    let _lock = disk.try_lock().map_err(|error| error.to_string())?;
    Survivor::load(&(Arc::new(disk) as Arc<dyn Disk>), &|id| {
        secret(keyring, id)
    })
}

/// Warns of what may be lost. `is_given`: whether the directory of the member with a name was loaded.
///
/// # Errors
/// A running member has a later entry or cannot be compared, and there is no `--force`.
fn compare_with_running(
    line: &CommandLine,
    survivor: &Survivor,
    is_given: impl Fn(&str) -> bool,
) -> Result<(), String> {
    let mut map = survivor.map.clone();
    map.nodes.retain(|_, member| !is_given(&member.name));
    let is_forced = line.matches.opt_present("force");
    let survey = match Survey::ask(line, &map) {
        Ok(survey) => survey,
        Err(reason) if is_forced => {
            line.warn(&format!("no running member is compared: {reason}"));
            return Ok(());
        }
        Err(reason) => return Err(reason),
    };
    for (&node, reason) in &survey.unknown {
        let node = map.describe(node);
        let text = format!(
            "{node} is running and may have later entries, but cannot be compared: {reason}"
        );
        if !is_forced {
            return Err(format!(
                "{text}; nothing was changed. Add the options for its password and TLS, or stop it and also name \
                 its directory. --force drops its entries"
            ));
        }
        line.warn(&text);
    }
    let later = recover::later_nodes(&survivor.last_entries, &survey.last_entries);
    if !later.is_empty() {
        let text = survey::later_text(&map, &later);
        if !is_forced {
            return Err(format!(
                "{text}; nothing was changed. Recover that node instead, or stop it and also name its directory. \
                 --force drops those entries"
            ));
        }
        line.warn(&format!("{text}, which are dropped"));
    } else if let Some((shard, term)) = survivor.later_terms().first() {
        let (name, last) = (shard_name(*shard), survivor.last_entries[shard].term);
        line.warn(&format!(
            "shard {name} has reached term {term}, but its last entry here is of term {last}. If another member remains, \
             keep its directory: it may have acknowledged writes that this one lacks. marline check shows its last entries"
        ));
    }
    Ok(())
}
