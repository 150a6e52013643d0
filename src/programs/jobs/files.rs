//! Files as the input of tasks: how `marline map` finds and cuts them, and how a worker reads a part.
//!
//! A line belongs to the range in which it begins, so that most files are cut after reading only their beginning. A CSV
//! file is read once, to cut it between records. A file that is compressed, in UTF-16, or whose lines end in CR is one
//! task.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, File, Metadata};
use std::io::{self, BufRead, BufReader, Cursor, ErrorKind, Read, Seek, SeekFrom};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use marline_reader::raw::RawRows;
use marline_reader::{copies, protected};

use crate::text::{self, Encoding, LINE_END_BYTES, LineEnd};
use crate::tools::compression::Compression;

/// Extensions of files that are neither cut nor decoded.
const ARCHIVES: [&str; 8] = ["7z", "lz4", "parquet", "rar", "tar", "tgz", "xlsx", "zip"];
/// Why an input that [is binary](is_binary) is refused without [`Decoding::Raw`].
pub(super) const BINARY_INPUT: &str = "an archive or other binary data, or UTF-16 without a byte order mark: unpack \
    or convert it, or add --raw to give the program its bytes";
const NOT_REGULAR: &str = "it is not a regular file; --input - reads stdin";
const BUFFER_BYTES: usize = 1 << 20;
/// What Hadoop, Spark and Delta Lake write beside their data: names, and beginnings of names.
const MARKERS: [&str; 6] = [
    "_SUCCESS",
    "_temporary",
    "_metadata",
    "_common_metadata",
    "_spark_metadata",
    "_delta_log",
];
const MARKER_PREFIXES: [&str; 2] = ["_started_", "_committed_"];

/// What the program of a job gets of its input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Decoding {
    /// Decompressed UTF-8 with lines that end in LF.
    Text,
    /// The same, in whole CSV records after this number of records from the beginning of the input. `None`: after the
    /// first one, which must not look like a title.
    WithHeader(Option<u64>),
    /// The bytes as they are; only `.gz` files are decompressed.
    Raw,
}

/// A part of a file, which must not change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct FileRange {
    pub(super) path: PathBuf,
    /// Length and time of the last change, in seconds since the Unix epoch.
    pub(super) version: (u64, i64),
    pub(super) from: u64,
    pub(super) to: u64,
    /// The file is decoded as text, and its bytes up to this position precede the lines; `None`: [`Decoding::Raw`].
    pub(super) header_end: Option<u64>,
}

/// What identifies the content of a file.
fn version(file: &Metadata) -> (u64, i64) {
    (file.len(), file.mtime())
}

/// Whether a name begins with a dot.
pub(super) fn is_hidden(name: &OsStr) -> bool {
    name.as_encoded_bytes().starts_with(b".")
}

/// Whether directories and `*` omit a name: it is hidden, or one of the [`MARKERS`].
fn is_omitted(name: &OsStr) -> bool {
    let text = name.to_str().unwrap_or_default();
    let is_marker =
        MARKERS.contains(&text) || MARKER_PREFIXES.iter().any(|it| text.starts_with(it));
    is_hidden(name) || is_marker
}

/// Whether a wildcard of a pattern has matched a name that it [omits](is_omitted), at any depth of a path.
fn has_omitted_match(path: &Path, pattern: &str) -> bool {
    let is_named = |name: &str| {
        let matches = |part: &str| glob::Pattern::new(part).is_ok_and(|it| it.matches(name));
        // `.*` also matches the directory itself and its parent.
        let is_directory_link = matches!(name, "." | "..");
        let mut parts = pattern.split('/').filter(|it| is_omitted(it.as_ref()));
        parts.any(|part| part == name || !is_directory_link && matches(part))
    };
    let path = path.to_string_lossy();
    path.split('/')
        .any(|name| is_omitted(name.as_ref()) && !is_named(name))
}

/// The canonical paths of the files of a pattern, in the order of their names; with all files in a directory and below
/// it. As in a shell, a hidden file or directory must be named.
pub(super) fn find(pattern: &str) -> Result<Vec<PathBuf>, String> {
    let (mut files, mut seen) = (Vec::new(), BTreeSet::new());
    // A file whose name has the characters of patterns is found by its name.
    if fs::exists(pattern).unwrap_or_default() {
        add_files(Path::new(pattern), &mut files, &mut seen)?;
    } else {
        for path in glob::glob(pattern).map_err(|error| format!("{pattern}: {error}"))? {
            let path = path.map_err(|error| error.to_string())?;
            if !has_omitted_match(&path, pattern) {
                add_files(&path, &mut files, &mut seen)?;
            }
        }
    }
    // One pattern cannot name two files.
    copies::check(files.iter().map(PathBuf::as_path), |_| false)?;
    match (files.is_empty(), seen.is_empty()) {
        (true, true) => Err(format!("{pattern}: there is no such file")),
        (true, false) => Err(format!("{pattern}: there is no input")),
        (false, _) => Ok(files),
    }
}

fn add_files(
    path: &Path,
    files: &mut Vec<PathBuf>,
    seen: &mut BTreeSet<PathBuf>,
) -> Result<(), String> {
    let failed = |error: io::Error| format!("{}: {error}", path.display());
    // The pipe of a shell's `<(…)` has no canonical path.
    if fs::metadata(path).is_ok_and(|it| it.file_type().is_fifo()) {
        return Err(failed(io::Error::other(NOT_REGULAR)));
    }
    let real = path.canonicalize().map_err(failed)?;
    if !seen.insert(real.clone()) {
        return Ok(());
    }
    if !path.is_dir() {
        files.push(real);
        return Ok(());
    }
    let entries = fs::read_dir(path).map_err(failed)?;
    let entries = entries.map(|entry| entry.map(|entry| entry.path()));
    let mut entries: Vec<PathBuf> = entries.collect::<Result<_, _>>().map_err(failed)?;
    entries.sort();
    entries.retain(|entry| !entry.file_name().is_some_and(is_omitted));
    entries
        .iter()
        .try_for_each(|entry| add_files(entry, files, seen))
}

/// Whether an input that begins with `head`, after its decompression and decoding, is not text.
pub(super) fn is_binary(head: &[u8]) -> bool {
    head.contains(&0) || protected::is_archive(head) || Compression::detect(head).is_some()
}

/// How the text of a file is stored.
#[derive(Debug, Clone, Copy)]
struct Form {
    compression: Option<Compression>,
    encoding: Encoding,
    /// Length of the byte order mark.
    mark_bytes: u64,
    line_end: LineEnd,
    is_archive: bool,
    is_binary: bool,
    /// Whether the text is in a legacy encoding, such as Latin-1.
    is_legacy: bool,
}

impl Form {
    /// Examines the beginning of the file at `path`. What cannot be read is left to the worker, which may have other
    /// permissions.
    fn of(path: &Path, file: Option<&File>) -> Form {
        let head = |compression: Option<Compression>| {
            let mut head = Vec::new();
            if let Some(mut file) = file
                && file.rewind().is_ok()
            {
                let mut content = content(file, compression).take(LINE_END_BYTES as u64);
                // The bytes before the error of a damaged file may look like binary data.
                if content.read_to_end(&mut head).is_err() {
                    head.clear();
                }
            }
            head
        };
        let stored = head(None);
        let compression = Compression::detect(&stored).or(Compression::of_name(path));
        let head = compression.map_or(stored, |it| head(Some(it)));
        let (encoding, mark_bytes) = Encoding::from_mark(&head);
        let text = text::to_utf8(&head);
        Form {
            compression,
            encoding,
            mark_bytes: mark_bytes as u64,
            line_end: LineEnd::detect(&text),
            is_archive: ARCHIVES.iter().any(|it| has_extension(path, it))
                || compression.is_none() && protected::is_archive(&head),
            is_binary: is_binary(&text),
            is_legacy: str::from_utf8(&text).is_err_and(|it| it.error_len().is_some()),
        }
    }

    /// Whether a line can be found from any position.
    fn is_seekable(&self) -> bool {
        let is_plain = self.compression.is_none() && !self.is_archive;
        is_plain && self.encoding == Encoding::Utf8 && self.line_end != LineEnd::Cr
    }

    /// Whether [`Decoding::Raw`], which the workers of all releases have, gives the text of the file.
    fn is_raw(&self, path: &Path) -> bool {
        self.compression == raw_compression(path)
            && (self.encoding, self.mark_bytes, self.line_end) == (Encoding::Utf8, 0, LineEnd::Lf)
    }
}

fn has_extension(path: &Path, extension: &str) -> bool {
    path.extension()
        .is_some_and(|it| it.eq_ignore_ascii_case(extension))
}

fn raw_compression(path: &Path) -> Option<Compression> {
    path.extension()
        .is_some_and(|it| it == "gz")
        .then_some(Compression::Gzip)
}

fn content<'f>(file: impl Read + 'f, compression: Option<Compression>) -> Box<dyn Read + 'f> {
    match compression {
        Some(compression) => Box::new(compression.decompress(file)),
        None => Box::new(file),
    }
}

/// The parts of a file, each of about `split` bytes.
pub(super) fn cut(path: &Path, split: u64, decoding: Decoding) -> io::Result<Vec<FileRange>> {
    let file = fs::metadata(path)?;
    if !file.is_file() {
        return Err(io::Error::other(NOT_REGULAR));
    }
    let form = Form::of(path, File::open(path).ok().as_ref());
    let length = file.len();
    if decoding != Decoding::Raw && (form.is_archive || form.is_binary) {
        return Err(io::Error::other(BINARY_INPUT));
    }
    if decoding != Decoding::Raw && form.is_legacy {
        log::warn!(
            "{}: the text is not UTF-8, and the program gets its bytes as they are; with --raw there is no warning",
            path.display()
        );
    }
    let has_records = match decoding {
        Decoding::Text => has_extension(path, "csv"),
        Decoding::WithHeader(_) => true,
        Decoding::Raw => false,
    };
    let (header_end, mut ends) = match length.div_ceil(split) {
        count if count < 2 || !form.is_seekable() => (0, Vec::new()),
        _ if has_records => cut_records(path, form.mark_bytes, split, decoding)?,
        count => {
            let position =
                |part| (u128::from(length) * u128::from(part) / u128::from(count)) as u64;
            (0, (1..count).map(position).collect())
        }
    };
    ends.push(length);
    let is_raw = decoding == Decoding::Raw || header_end == 0 && form.is_raw(path);
    let begins = [0].into_iter().chain(ends.iter().copied());
    let range = |(from, &to)| FileRange {
        path: path.to_owned(),
        version: version(&file),
        from,
        to,
        header_end: (!is_raw).then_some(header_end),
    };
    Ok(begins.zip(&ends).map(range).collect())
}

/// Reads the header of CSV; `rows` is as in [`Decoding::WithHeader`].
pub(super) fn open_records<R: BufRead>(input: R, rows: Option<u64>) -> io::Result<RawRows<R>> {
    let records = RawRows::open(input, rows.unwrap_or(1))?;
    // Below a title, only the first task would get the names, and the others would take a record for them.
    // Only `--header-rows 1` states that a header has a single name.
    if records.lacks_names && rows != Some(1) {
        return Err(io::Error::other(
            "the header may be a title, since its last row has at most one name and later rows have several fields: \
             use --header-rows with the number of rows up to the names, or 1 if the first row is the header",
        ));
    }
    Ok(records)
}

/// The end of the header of a CSV file, or 0 if it is not repeated, and the positions between the parts.
fn cut_records(
    path: &Path,
    start: u64,
    split: u64,
    decoding: Decoding,
) -> io::Result<(u64, Vec<u64>)> {
    let mut file = File::open(path)?;
    file.seek(SeekFrom::Start(start))?;
    let rows = match decoding {
        Decoding::WithHeader(rows) => rows,
        Decoding::Text | Decoding::Raw => Some(0),
    };
    let mut records = open_records(BufReader::with_capacity(BUFFER_BYTES, file), rows)?;
    let header_end = match rows {
        Some(0) => 0,
        _ => start + records.header.len() as u64,
    };
    let (mut position, mut part_bytes) = (start.max(header_end), 0);
    let (mut ends, mut record) = (Vec::new(), Vec::new());
    while !records.has_ended()? {
        if part_bytes >= split {
            ends.push(position);
            part_bytes = 0;
        }
        record.clear();
        let count = records.read(&mut record)? as u64;
        (position, part_bytes) = (position + count, part_bytes + count);
    }
    Ok((header_end, ends))
}

impl FileRange {
    /// Whether the range is all of the file.
    pub(super) fn is_whole(&self) -> bool {
        (self.from, self.to) == (0, self.version.0)
    }

    /// Checks that a file is still the one for which the task was created.
    pub(super) fn check(&self, file: &File) -> io::Result<()> {
        let reason =
            "the file has changed since the job was started, or is another one on this machine";
        match version(&file.metadata()?) == self.version {
            true => Ok(()),
            false => Err(io::Error::new(ErrorKind::InvalidData, reason)),
        }
    }

    /// The input of the program, from the open file.
    pub(super) fn open<'f>(&self, mut file: &'f File) -> io::Result<Box<dyn Read + 'f>> {
        let Some(header_end) = self.header_end else {
            return Ok(match self.is_whole() {
                true => content(file, raw_compression(&self.path)),
                false => Box::new(self.lines(file, 0)?),
            });
        };
        let form = Form::of(&self.path, Some(file));
        file.rewind()?;
        if self.is_whole() {
            return Ok(Box::new(text::lines(content(file, form.compression))));
        }
        let mut header = Vec::new();
        if self.from > 0 {
            file.seek(SeekFrom::Start(form.mark_bytes))?;
            let length = header_end.saturating_sub(form.mark_bytes);
            file.take(length).read_to_end(&mut header)?;
        }
        let lines = Cursor::new(header).chain(self.lines(file, form.mark_bytes)?);
        Ok(Box::new(text::lines_ending_in(form.line_end, lines)))
    }

    /// The lines that begin in the range, without the first `mark_bytes` of the file.
    fn lines<'f>(&self, mut file: &'f File, mark_bytes: u64) -> io::Result<io::Take<&'f File>> {
        let mut next_line = |position: u64| -> io::Result<u64> {
            let Some(before) = position.checked_sub(1) else {
                return Ok(mark_bytes);
            };
            file.seek(SeekFrom::Start(before))?;
            Ok(before + BufReader::new(file).skip_until(b'\n')? as u64)
        };
        let (begin, end) = (next_line(self.from)?, next_line(self.to)?);
        file.seek(SeekFrom::Start(begin))?;
        Ok(file.take(end.saturating_sub(begin)))
    }
}
