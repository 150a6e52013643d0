//! The user to whom the files of a node belong. They are private, so a node cannot open those of another user.

use std::fs::File;
use std::io;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;

use nix::unistd::{Uid, User, getegid, geteuid};
use rustix::fs::{Access, AtFlags, CWD, accessat};
use rustix::io::Errno;

/// The mode bit of a directory in which all users have their own files, such as `/tmp`.
const STICKY: u32 = 0o1000;

/// A user and a group.
#[derive(Debug, Clone, Copy)]
pub(super) struct Owner(u32, u32);

impl Owner {
    /// The owner of the first of these paths that belongs to another user than root. `None` unless this process runs as
    /// root, because no other user can give files away.
    pub(super) fn of_first(paths: &[&Path]) -> Option<Owner> {
        let mut found = paths.iter().filter_map(|path| path.metadata().ok());
        let first = found.find(|it| it.uid() != 0 && it.mode() & STICKY == 0)?;
        geteuid().is_root().then(|| Owner(first.uid(), first.gid()))
    }

    /// Makes this the owner of a file that the process has just created. An existing one might be a link to any file.
    pub(super) fn give(self, file: &File) -> io::Result<()> {
        match fchown(file, Some(self.0), Some(self.1)) {
            // Some mounts and containers permit no change. If the node cannot open the file, it names the remedy.
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::PermissionDenied | io::ErrorKind::InvalidInput
                ) =>
            {
                Ok(())
            }
            changed => changed,
        }
    }
}

/// Checks that this process may read a file or directory, and if `to_write`, change it. A missing one passes.
/// `whole` is the path that the remedy names, if the file is in it.
///
/// # Errors
/// The text names the file or the directory above it that denies the access, its owner, and the remedy.
pub fn require_access(path: &Path, to_write: bool, whole: &Path) -> Result<(), String> {
    let mut access = Access::READ_OK;
    access.set(Access::WRITE_OK, to_write);
    if accessat(CWD, path, access, AtFlags::EACCESS) != Err(Errno::ACCESS) {
        return Ok(());
    }
    let mut visible = path.ancestors();
    let Some((denied, metadata)) = visible.find_map(|it| Some((it, it.metadata().ok()?))) else {
        return Ok(());
    };
    // With DynamicUser, the directory is a symbolic link, which `chown -R` does not follow.
    let resolved = whole.canonicalize().unwrap_or_else(|_| whole.to_owned());
    let (user, owner) = (geteuid(), Uid::from_raw(metadata.uid()));
    let remedy = match () {
        () if !denied.starts_with(whole) => "give it access, or choose another path".to_owned(),
        () if user == owner => format!("run: chmod -R u+rwX {}", resolved.display()),
        () => format!(
            "run as root: chown -R {user}:{} {}",
            getegid(),
            resolved.display()
        ),
    };
    Err(format!(
        "{} belongs to {} and has mode {:04o}, so {} cannot use it; if that is the right user, {remedy}",
        denied.display(),
        describe(owner),
        metadata.mode() & 0o777,
        describe(user),
    ))
}

fn describe(user: Uid) -> String {
    match User::from_uid(user) {
        Ok(Some(found)) => format!("the user {}", found.name),
        _ => format!("the user {user}"),
    }
}
