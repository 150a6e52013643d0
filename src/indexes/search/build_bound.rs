//! The bound of the memory of a build, from the lengths of its values.

use super::definition::Definition;
use super::document::Document;
use super::extraction::Extractor;
use super::schema::Field;

/// A build takes up to so many times the bytes of its values: six for its runs if each word is a new term, as many for
/// their join, and the rest for a piece. That of a [long document](super::long_documents) is counted instead.
pub(super) const BUILD_COPIES: usize = 16;
/// The part of a build's memory that is for its pieces, as a multiple of its values, and the least bytes of these.
pub(super) const PIECE_COPIES: usize = 4;
pub(super) const PIECE_BYTES_MIN: usize = 2 << 20;
/// The bytes of a change besides its key and its document.
pub(super) const CHANGE_BYTES: usize = 64;
/// Of a longer hash, only the indexed fields count for a build.
const WHOLE_BYTES_MAX: usize = 16 << 10;
/// The same for a JSON document.
const WHOLE_JSON_BYTES_MAX: usize = 256 << 10;

/// The most bytes that the build of one document takes. A cold one counts whole.
pub fn build_bytes(definition: &Definition, key: &[u8], document: &dyn Document) -> usize {
    // Such a path visits the whole document.
    let is_recursive = |it: &Field| it.identifier.windows(2).any(|pair| pair == b"..");
    let mut bytes = document.bytes();
    let is_examined = bytes > WHOLE_BYTES_MAX && document.cold().is_none();
    if is_examined && !definition.is_json {
        let values = definition
            .fields
            .iter()
            .filter_map(|it| document.field(&it.identifier));
        bytes = values.map(<[u8]>::len).sum();
    } else if is_examined
        && bytes > WHOLE_JSON_BYTES_MAX
        && !definition.fields.iter().any(is_recursive)
    {
        bytes = Extractor::new(definition).sizes(document).bytes;
    }
    BUILD_COPIES * (bytes + definition.fields.len()) + 2 * (key.len() + CHANGE_BYTES)
}
