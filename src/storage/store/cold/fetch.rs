//! Reads the values of stubs from their files, and checks them against the stubs.

use super::stub::Stub;
use crate::command::op::Encoding;
use crate::disk::Damage;
use crate::disk::values::ValueFiles;
use crate::shared::Shared;
use crate::store::memory::long::Long;
use crate::store::structures::large::Large;
use crate::testing::failpoint;

/// The value of a stub. Blocks on the disk.
///
/// # Errors
/// Its file is corrupted or cannot be read, or has another value.
pub(super) fn read(files: &ValueFiles, stub: Stub, encoding: Encoding) -> Result<Long, Damage> {
    let mut value = None;
    files.read(&[stub.id], &mut |_, flat| {
        value = stub
            .matches(flat)
            .then(|| match Large::from_flat(encoding, flat) {
                Some(large) => Long::Large(Box::new(large)),
                None => Long::Shared(Shared::from(flat.to_vec())),
            });
    })?;
    value.ok_or_else(|| {
        let name = format!("the value files of shard {}", files.shard());
        let reason = format!("value {} differs from its checksum", stub.id);
        Damage::new(&name, 0, reason)
    })
}

/// An operation of the log cannot fail, and no reply may have other bytes. So the process ends if this read fails.
pub(super) fn read_or_abort(files: &ValueFiles, stub: Stub, encoding: Encoding) -> Long {
    read(files, stub, encoding).unwrap_or_else(|damage| {
        let shard = files.shard();
        failpoint::abort(&format!("cannot read a value of shard {shard}: {damage}"))
    })
}
