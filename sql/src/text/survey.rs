//! Reads the first rows of a file, or all of them, to find its layout and the profiles of its columns.

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard};

use tokio::task::{block_in_place, yield_now};

use super::csv;
use super::input;
use super::options::{Format, Options};
use super::profile::{Fields, Profile};
use super::records::{Layout, Malformed, Problem, Record, Records, Structure};
use crate::files::InputFile;

/// Bytes that decide the encoding, unless a later row contradicts it.
const ENCODING_BYTES: u64 = 256 << 10;
/// Bytes after which other queries, and the cancellation of this one, get their turn.
const TURN_BYTES: u64 = 256 << 10;
/// Bytes after which a sample ends, however few rows it has.
const SAMPLE_BYTES_MAX: u64 = 16 << 20;
/// Profiles in the cache, some hundred bytes each.
const CACHED_MAX: usize = 50_000;
/// Shorter files are read in one piece, which also keeps their rows in order.
pub const DIVIDED_BYTES_MIN: u64 = 8 << 20;

/// What is known about a file.
#[derive(Debug)]
pub struct Survey {
    pub layout: Layout,
    /// The profile of its rows. Columns are its fields.
    pub profile: Profile,
    /// Rows that were examined, and their bytes.
    pub rows: u64,
    pub bytes: u64,
    /// Whether these were all.
    pub is_complete: bool,
    pub is_compressed: bool,
    /// Whether the file can be read from any line on.
    pub is_divisible: bool,
}

/// Surveys, and the number of their profiles.
type Cache = (HashMap<(InputFile, Options), Arc<Survey>>, usize);

fn cache() -> MutexGuard<'static, Cache> {
    static CACHE: LazyLock<Mutex<Cache>> = LazyLock::new(Mutex::default);
    CACHE.lock().expect("no thread panics with this lock")
}

/// Examines at least `rows` rows of a file, unless an earlier query has done that.
///
/// # Errors
/// The file cannot be read, or one of these rows is malformed.
pub async fn survey(
    file: &InputFile,
    format: Format,
    options: &Options,
    rows: u64,
) -> io::Result<Arc<Survey>> {
    let key = (
        file.clone(),
        Options {
            format: Some(format),
            ..options.clone()
        },
    );
    let known = cache().0.get(&key).cloned();
    if let Some(known) = known.filter(|it| it.is_complete || it.rows >= rows) {
        return Ok(known);
    }
    let mut found = examine(file, format, options, rows, ENCODING_BYTES).await?;
    if found.is_none() {
        found = examine(file, format, options, rows, u64::MAX).await?;
    }
    let found = Arc::new(found.expect("all bytes have decided the encoding"));
    let mut cache = cache();
    cache.1 += found.profile.size();
    if cache.1 > CACHED_MAX {
        *cache = Cache::default();
    }
    cache.0.insert(key, Arc::clone(&found));
    Ok(found)
}

/// `None`: a row after the first `encoding_bytes` bytes has another encoding.
async fn examine(
    file: &InputFile,
    format: Format,
    options: &Options,
    rows_max: u64,
    encoding_bytes: u64,
) -> io::Result<Option<Survey>> {
    let (layout, header) =
        block_in_place(|| Layout::detect(file, format, options, encoding_bytes))?;
    let mut profile = Profile::default();
    if let Structure::Csv(table) = &layout.structure {
        profile.fields = Some(name_columns(&header, table.width, options));
    }
    let (mut records, mut malformed) = (
        Records::open(file, &layout, 0..file.bytes)?,
        Malformed::default(),
    );
    let (mut rows, mut bytes, mut is_complete, mut is_valid) = (0, 0, true, true);
    while let Some(len) = records.advance(options)? {
        if is_valid && (rows >= rows_max || rows_max < u64::MAX && bytes > SAMPLE_BYTES_MAX) {
            is_complete = false;
            break;
        }
        if bytes / TURN_BYTES != (bytes + len as u64) / TURN_BYTES {
            yield_now().await;
        }
        (rows, bytes) = (rows + 1, bytes + len as u64);
        let line = records.line();
        match records
            .current(options)
            .and_then(|record| add(&mut profile, options, line, &record))
        {
            Err(Problem::Misfit(_)) if encoding_bytes < u64::MAX => return Ok(None),
            Err(problem) if !options.ignores_errors => {
                is_valid = false;
                if !malformed.add(line, problem) {
                    break;
                }
            }
            _ => {}
        }
    }
    malformed.check()?;
    if let (Structure::Csv(table), Some(fields)) = (&layout.structure, &mut profile.fields) {
        // Some programs end each row with a delimiter.
        let is_named = |at: usize| {
            header
                .get(at)
                .into_iter()
                .chain(options.names.get(at))
                .any(|it| !it.trim().is_empty())
        };
        let is_unused =
            |at: usize, it: &Profile| !is_named(at) && !it.has_scalars() && it.mark.is_none();
        while is_complete
            && table.header.is_some()
            && fields
                .all
                .last()
                .is_some_and(|it| is_unused(fields.all.len() - 1, &it.1))
        {
            fields.all.pop();
        }
    }
    let is_compressed = input::is_compressed(file)?;
    let is_divisible = !is_compressed && block_in_place(|| is_divisible(file, &layout))?;
    Ok(Some(Survey {
        layout,
        profile,
        rows,
        bytes,
        is_complete,
        is_compressed,
        is_divisible,
    }))
}

fn add(
    profile: &mut Profile,
    options: &Options,
    line: u64,
    record: &Record,
) -> Result<(), Problem> {
    match record {
        Record::Cells(text, cells) => {
            let columns = profile.fields.iter_mut().flat_map(|it| &mut it.all);
            columns
                .zip(*cells)
                .for_each(|((_, it), cell)| it.add_text(options, line, &text[cell.clone()]));
        }
        Record::Json(text) => profile.add_json(options, line, text, 0)?,
        Record::Line(_) => {}
    }
    Ok(())
}

/// Columns without a name are `column0` and so on. A repeated name gets `_1` and so on.
fn name_columns(header: &[String], width: usize, options: &Options) -> Fields {
    let mut fields = Fields::default();
    for at in 0..width {
        let given = options
            .names
            .get(at)
            .or(header.get(at))
            .map(|it| it.trim())
            .filter(|it| !it.is_empty());
        let first = given.map_or_else(|| format!("column{at}"), str::to_owned);
        let (mut name, mut number) = (first.clone(), 0);
        while fields.contains(&name) || number > 0 && header.contains(&name) {
            number += 1;
            name = format!("{first}_{number}");
        }
        fields.position(&name);
    }
    fields
}

/// Whether parts of a file that is not compressed are read separately: a row must begin after each line break.
fn is_divisible(file: &InputFile, layout: &Layout) -> io::Result<bool> {
    if file.bytes < DIVIDED_BYTES_MIN || !layout.encoding().is_ascii_compatible() {
        return Ok(false);
    }
    Ok(match &layout.structure {
        Structure::Csv(table) => match table.dialect {
            csv::Dialect { quote: None, .. } => true,
            csv::Dialect {
                quote: Some(b'"'),
                escape: None,
                comment: None,
                ..
            } => csv::are_lines_rows(
                input::open(file, layout.encoding(), 0..file.bytes)?.0,
                table.dialect,
            )?,
            _ => false,
        },
        Structure::Json(shape) => *shape == super::options::Shape::Lines,
        Structure::Lines => true,
    })
}
