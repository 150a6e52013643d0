//! `marline recover DIR`: continues a cluster that has lost its majority with one remaining node.

use std::path::Path;

use super::offline::{CommandLine, EXIT_OK, print, run_tool, usage_error};
use super::options::table;
use crate::data::opening;
use crate::data::recover::{self, Recovered};

const USAGE: &str = "\
Usage: marline recover DIR [--encryption-keys FILE]

Turns the data directory of a stopped member into a new cluster of that one node, with its keys,
users and functions. Use it only if most members are lost for good, and on one node only: writes
that had not reached this node are lost.

Then start the node as before, and the others with empty directories. Former members are refused.

Exit codes: 0 recovered · 1 failed · 2 usage";

/// Runs the tool with the arguments after `marline recover`, and returns the exit code.
pub fn run(args: &[String]) -> i32 {
    run_tool(
        "recover",
        USAGE,
        &table::of_offline("recover"),
        args,
        recover_directory,
    )
}

fn recover_directory(line: &CommandLine) -> Result<i32, i32> {
    let directory = line.argument("DIR")?;
    let keyrings = line.matches.opt_strs("encryption-keys");
    if keyrings.len() > 1 {
        return Err(usage_error(line.tool, &"a node has one keyring"));
    }
    let fail = |error: String| line.fail(error);
    opening::open_existing(&directory).map_err(fail)?;
    let (mut files, _lock) = opening::open(&directory, None, 0).map_err(fail)?;
    let open = |path| opening::open_keyring(Path::new(path), false, 0);
    files.keys = keyrings.first().map(open).transpose().map_err(fail)?;
    let Recovered { map, keys } = recover::recover(&files).map_err(fail)?;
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
    Ok(EXIT_OK)
}
