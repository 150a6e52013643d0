//! Text files on the disk: their formats and compressions.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use datafusion::datasource::file_format::file_compression_type::FileCompressionType;
use marline_reader::file::Contents;
use marline_reader::options::Format;

use crate::files::{self, InputFile};

/// Extension, first bytes and codec.
const COMPRESSIONS: [(&str, &[u8], FileCompressionType); 4] = [
    ("gz", b"\x1f\x8b", FileCompressionType::GZIP),
    ("bz2", b"BZh91AY&", FileCompressionType::BZIP2),
    ("xz", b"\xfd7zXZ\0", FileCompressionType::XZ),
    ("zst", b"\x28\xb5\x2f\xfd", FileCompressionType::ZSTD),
];

/// The extension of a file before that of its compression, in lower case.
fn extension(path: &Path) -> String {
    let last = files::extension(path);
    match COMPRESSIONS.iter().any(|(name, ..)| *name == last) {
        true => files::extension(&path.with_extension("")),
        false => last,
    }
}

/// The format that the name of a file indicates.
pub fn format(path: &Path) -> Format {
    match extension(path).as_str() {
        "csv" | "tsv" => Format::Csv,
        "json" | "jsonl" | "ndjson" => Format::Json,
        _ => Format::Lines,
    }
}

fn compression(path: &Path, handle: &File) -> io::Result<FileCompressionType> {
    let (extension, mut head) = (files::extension(path), [0; 8]);
    handle.read_at(&mut head, 0)?;
    let by_content = COMPRESSIONS
        .iter()
        .find(|(_, start, _)| head.starts_with(start));
    let found = by_content.or_else(|| COMPRESSIONS.iter().find(|(name, ..)| *name == extension));
    Ok(found.map_or(FileCompressionType::UNCOMPRESSED, |(.., codec)| *codec))
}

/// Up to `bytes` bytes from the start of a file, after its decompression.
///
/// # Errors
/// The file cannot be read.
pub fn head(path: &Path, handle: &File, bytes: u64) -> io::Result<Vec<u8>> {
    let compression = compression(path, handle)?;
    let contents = compression.convert_read(handle.try_clone()?)?;
    let mut head = Vec::new();
    match contents.take(bytes).read_to_end(&mut head) {
        // A query gets no further than this, and reports the damage if it needs the file.
        Err(_) if compression.is_compressed() => Ok(head),
        read => read.map(|_| head),
    }
}

/// The contents of a file, for the reader.
///
/// # Errors
/// The file has changed or cannot be read.
pub fn open(file: &InputFile) -> io::Result<Arc<dyn Contents>> {
    Ok(Arc::new(Stored {
        compression: compression(&file.path, &file.open()?)?,
        file: file.clone(),
    }))
}

struct Stored {
    file: InputFile,
    compression: FileCompressionType,
}

impl Contents for Stored {
    fn bytes(&self) -> u64 {
        self.file.bytes
    }

    fn read(&self, range: Range<u64>) -> io::Result<Box<dyn Read + Send>> {
        let mut handle = self.file.open()?;
        handle.seek(SeekFrom::Start(range.start))?;
        Ok(self
            .compression
            .convert_read(handle.take(range.end - range.start))?)
    }

    fn is_compressed(&self) -> bool {
        self.compression.is_compressed()
    }

    fn usual_delimiter(&self) -> u8 {
        if extension(&self.file.path) == "tsv" {
            b'\t'
        } else {
            b','
        }
    }

    fn run_long(&self, check: &dyn Fn() -> io::Result<bool>) -> io::Result<bool> {
        tokio::task::block_in_place(check)
    }
}
