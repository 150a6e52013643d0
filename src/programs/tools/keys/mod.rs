//! `marline keys`: rotates the encryption keys of all members, and creates the keys of backups.

use std::io::Write;
use std::path::Path;
use std::time::Duration;

use crate::directory::opening::{self, kernel_entropy};
use crate::disk::encryption::Keyring;

use super::connection::{Connection, Target};
use super::failure::{ConnectionError, Failure};
use super::files::Replacement;
use super::options::Options;
use super::output::{print, print_error};
use super::{EXIT_OK, Tool, members, unix_ms};

/// Default timeout for each member, which syncs its keyring before it replies.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Runs `KEY ROTATE` on one member after the other, so that members may share the file of their keyring.
pub(super) fn rotate(options: &Options) -> Result<i32, Failure> {
    let target = Target::new(options)?
        .first_responsive(None)
        .with_default_timeout(TIMEOUT);
    let targets = match members::map(&mut Connection::open(&target, None)?) {
        Ok(map) => target.members(&map),
        Err(ConnectionError::Rejected(_, text)) if text.ends_with(b"cluster support disabled") => {
            vec![target]
        }
        Err(error) => return Err(error.into()),
    };
    let mut failed = Vec::new();
    for target in &targets {
        match Connection::open(target, None).and_then(|mut it| members::text(&mut it, "KEY ROTATE"))
        {
            Ok(id) => print(
                format!("{target}: encrypts with key {id}, and rewrites its data\n").as_bytes(),
            )?,
            Err(error) => {
                print_error(Tool::Keys, &error.message(target));
                failed.push(target.to_string());
            }
        }
    }
    match failed.join(", ").as_str() {
        "" => Ok(EXIT_OK),
        failed => Err(Failure::error(format!(
            "not rotated: {failed}; repeat this command when that is mended"
        ))),
    }
}

/// Creates a keyring, or adds a key to it. The file keeps its owner, so that the nodes can still read it.
pub(super) fn add(path: &Path) -> Result<i32, Failure> {
    let (is_new, at_ms, shown) = (!path.exists(), unix_ms().unsigned_abs(), path.display());
    let keys = opening::open_keyring(path, true, at_ms).map_err(Failure::error)?;
    let write = |keyring: Keyring| {
        let mut file = Replacement::begin(path)?;
        file.write_all(keyring.encode()?.as_bytes())?;
        file.finish().map(|()| keyring.active().0)
    };
    let id = match is_new {
        true => Ok(keys.keyring.active().0),
        false => keys
            .keyring
            .with_new_key(at_ms, &mut kernel_entropy())
            .and_then(write),
    };
    let id = id.map_err(|error| Failure::error(format!("cannot write {shown}: {error}")))?;
    let advice =
        "Keep a copy outside of the cluster, and give the file to every node as --backup-keys";
    print(format!("{shown}: added key {id}. {advice}\n").as_bytes())?;
    Ok(EXIT_OK)
}
