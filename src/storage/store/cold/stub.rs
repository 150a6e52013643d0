//! A stub stands for a value in a value file. Its entry keeps the encoding and the expiry.
//!
//! ```text
//! id number | length number | CRC32C of the value u32
//!           | bytes of both trees, two numbers, if it is a large collection | number of the module type u8, if any
//!           | first and last expiry of its fields, two u64, if it is a hash in an encoding for expiring fields
//! ```

use crate::command::binary::Reader;
use crate::command::op::{Encoding, ValueType};
use crate::disk::Damage;
use crate::disk::values::ValueFiles;
use crate::disk::values::file::VALUE_BYTES_MAX;
use crate::disk::values::name::ValueId;
use crate::store::types::field_expiry::FieldTimes;

/// The place and the properties of a cold value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stub {
    /// The id of the value in the files of its shard.
    pub id: ValueId,
    /// Length of the value; of a large collection in its flat form.
    pub len: usize,
    /// Detects an intact file that has another value under the id, such as a file of another node.
    pub checksum: u32,
    /// Of a large collection: the bytes of its trees in memory, by which loans and moves decide. Otherwise zeros.
    pub(in crate::store) tree_bytes: [usize; 2],
}

/// The values and chunks that are cold.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ColdSize {
    /// Number of the keys whose whole values are cold.
    pub keys: usize,
    /// Number of the chunks of lists and streams.
    pub chunks: usize,
    /// The length of their values, before compression. A value that was copied counts for each key.
    pub bytes: usize,
}

impl ColdSize {
    /// Whether nothing is cold.
    #[inline]
    pub fn is_empty(self) -> bool {
        self.keys + self.chunks == 0
    }

    /// Counts a stub that a store has got.
    #[cold]
    pub(in crate::store) fn add(&mut self, stub: &[u8], encoding: Encoding) {
        self.keys += 1;
        self.bytes += Stub::in_entry(stub, encoding).len;
    }

    /// Counts a stub that a store has lost.
    #[cold]
    pub(in crate::store) fn remove(&mut self, stub: &[u8], encoding: Encoding) {
        self.keys -= 1;
        self.bytes -= Stub::in_entry(stub, encoding).len;
    }
}

impl std::iter::Sum for ColdSize {
    fn sum<I: Iterator<Item = ColdSize>>(sizes: I) -> ColdSize {
        sizes.fold(ColdSize::default(), |sum, it| ColdSize {
            keys: sum.keys + it.keys,
            chunks: sum.chunks + it.chunks,
            bytes: sum.bytes + it.bytes,
        })
    }
}

impl Stub {
    /// About the memory that its value takes when it is loaded.
    pub(in crate::store) fn value_bytes(self) -> usize {
        self.len.max(self.tree_bytes[0] + self.tree_bytes[1])
    }

    /// Whether it stands for the value with this flat form.
    pub fn matches(self, flat: &[u8]) -> bool {
        flat.len() == self.len && crc32c::crc32c(flat) == self.checksum
    }

    /// The flat form of its value. Blocks on the disk.
    ///
    /// # Errors
    /// Its file is corrupted or cannot be read, or has another value. `files` has noted that.
    pub fn read(self, files: &ValueFiles) -> Result<Vec<u8>, Damage> {
        let mut value = None;
        files.read(&[self.id], &mut |_, flat| value = Some(flat.to_vec()))?;
        let value = value.filter(|flat| self.matches(flat));
        value.ok_or_else(|| files.note_mismatch(self.id))
    }

    /// `None` unless these are the bytes of a stub for a value with this encoding.
    pub(in crate::store) fn decode(bytes: &[u8], encoding: Encoding) -> Option<Stub> {
        let mut reader = Reader::new(bytes);
        let size =
            |reader: &mut Reader<'_>| Some(u32::try_from(reader.number().ok()?).ok()? as usize);
        let stub = Stub {
            id: reader.number().ok()?,
            len: size(&mut reader)?,
            checksum: u32::from_le_bytes(reader.bytes(4).ok()?.try_into().ok()?),
            tree_bytes: match encoding.is_tree() {
                true => [size(&mut reader)?, size(&mut reader)?],
                false => [0; 2],
            },
        };
        let last_bytes = match encoding.has_expiring_fields() {
            true => FieldTimes::BYTES,
            false => usize::from(encoding.value_type() == ValueType::Module),
        };
        let is_valid = reader.left() == last_bytes && stub.len <= VALUE_BYTES_MAX;
        is_valid.then_some(stub)
    }

    /// The stub in an entry of the heap.
    pub(in crate::store) fn in_entry(bytes: &[u8], encoding: Encoding) -> Stub {
        Stub::decode(bytes, encoding).expect("a store has only valid stubs")
    }

    /// When the fields expire, from the bytes of the stub of a hash in an encoding for expiring fields.
    pub(in crate::store) fn field_times(bytes: &[u8]) -> FieldTimes {
        FieldTimes::decode(*bytes.last_chunk().expect("a store has only valid stubs"))
    }

    /// The byte with the number of the module type in the bytes of a stub, if its value has one.
    pub(in crate::store) fn module_head(bytes: &[u8], encoding: Encoding) -> Option<&[u8]> {
        (encoding.value_type() == ValueType::Module).then(|| &bytes[bytes.len() - 1..])
    }
}
