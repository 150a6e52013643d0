//! Reads the values of stubs from their files, and checks them against the stubs.

use super::stub::Stub;
use crate::command::op::Encoding;
use crate::disk::Damage;
use crate::disk::values::ValueFiles;
use crate::shared::Shared;
use crate::store::memory::long::Long;
use crate::store::structures::large::Large;
use crate::testing::failpoint::{self, Sequel};

const DAMAGE_ADVICE: &str = "A member of a cluster repairs itself when it is started again. For a standalone node, \
    marline check lists the damaged keys, and marline recover --drop-damaged removes them";

/// The value of a stub. Blocks on the disk.
///
/// # Errors
/// Its file is corrupted or cannot be read, or has another value. `files` has noted that.
pub(super) fn read(files: &ValueFiles, stub: Stub, encoding: Encoding) -> Result<Long, Damage> {
    let flat = stub.read(files)?;
    Ok(match Large::from_flat(encoding, &flat) {
        Some(large) => Long::Large(Box::new(large)),
        None => Long::Shared(Shared::from(flat)),
    })
}

/// An operation of the log cannot fail, and no reply may have other bytes. So the process ends if this read fails. A
/// node records a corruption and restarts: that repairs a member of a cluster.
pub(super) fn read_or_abort(files: &ValueFiles, stub: Stub, encoding: Encoding) -> Long {
    read(files, stub, encoding).unwrap_or_else(|damage| {
        let (advice, sequel) = match damage.is_corruption.then(|| files.mark(&damage)) {
            None => ("Check the disk, then try again".to_owned(), Sequel::Exit),
            Some(Ok(true)) => ("The node restarts".to_owned(), Sequel::Restart),
            Some(Ok(false)) => (DAMAGE_ADVICE.to_owned(), Sequel::Exit),
            Some(Err(error)) => (
                format!("This cannot be recorded: {error}. {DAMAGE_ADVICE}"),
                Sequel::Exit,
            ),
        };
        let shard = files.shard();
        let reason = format!("cannot read a value of shard {shard}: {damage}. {advice}");
        failpoint::abort(&reason, sequel)
    })
}
