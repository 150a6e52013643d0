//! Files with secrets, such as keys and passwords, which other users of the machine must not read.

use std::path::Path;

use zeroize::Zeroizing;

use crate::text;

/// Reads a file with secrets. The text is overwritten when it is dropped.
///
/// # Errors
/// The file cannot be read, or [is not private](require_private).
pub fn read_secrets(path: &Path) -> Result<Zeroizing<String>, String> {
    require_private(path)?;
    text::read(path).map(Zeroizing::new)
}

/// Checks that only the owner of a file with keys may read or write it. If root owns the file, a group may read it too:
/// that is how a service without privileges gets a secret. Always succeeds on systems other than Unix, and for
/// credentials of systemd: it protects their directory, and an access list makes their mode look like group access.
///
/// # Errors
/// Other users have access, or the file's metadata cannot be read. The text contains the command that fixes it.
pub fn require_private(path: &Path) -> Result<(), String> {
    let shown = path.display();
    let metadata = std::fs::metadata(path).map_err(|error| format!("{shown}: {error}"))?;
    let credentials = std::env::var_os("CREDENTIALS_DIRECTORY");
    if credentials.is_some_and(|directory| path.starts_with(directory)) {
        return Ok(());
    }
    #[cfg(unix)]
    {
        use std::os::unix::fs::MetadataExt;
        let mode = metadata.mode() & 0o777;
        let is_of_root = metadata.is_file() && metadata.uid() == 0;
        // If root reads a file of its own group, the permission of the group serves no purpose.
        let needs_group = metadata.gid() != 0 || !nix::unistd::geteuid().is_root();
        let forbidden = if is_of_root { 0o037 } else { 0o077 };
        let fix = if is_of_root && needs_group { 640 } else { 600 };
        if mode & forbidden != 0 {
            return Err(format!(
                "{shown} has mode {mode:04o}: other users can access it; run: chmod {fix} {shown}"
            ));
        }
    }
    #[cfg(not(unix))]
    drop(metadata);
    Ok(())
}
