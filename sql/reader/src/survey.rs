//! Reads the first rows of a file, or all of them, to find its layout and the profiles of its columns.

use std::io;

use crate::csv;
use crate::file::File;
use crate::input;
use crate::options::{Format, Options};
use crate::profile::{Fields, Profile};
use crate::records::{Layout, Malformed, Problem, Record, Records, Structure};

/// Bytes after which a sample ends, however few rows it has.
const SAMPLE_BYTES_MAX: u64 = 16 << 20;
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

/// Examines the first `rows_max` rows of a file. `is_cancelled` is called for each.
///
/// # Errors
/// The file cannot be read, one of these rows is malformed, or the survey is cancelled.
pub fn survey(
    file: &File,
    format: Format,
    options: &Options,
    rows_max: u64,
    is_cancelled: &dyn Fn() -> bool,
) -> io::Result<Survey> {
    let (layout, header) = Layout::detect(file, format, options)?;
    let mut profile = Profile::default();
    if let Structure::Csv(table) = &layout.structure {
        profile.fields = Some(name_columns(&header, table.width, options));
    }
    let (mut records, mut malformed) = (
        Records::open(file, &layout, 0..file.bytes())?,
        Malformed::default(),
    );
    let (mut rows, mut bytes, mut is_complete, mut is_valid) = (0, 0, true, true);
    // Only notes follow a row of totals.
    while records.totals().is_none()
        && let Some(len) = records.advance(options)?
    {
        if is_valid && (rows >= rows_max || rows_max < u64::MAX && bytes > SAMPLE_BYTES_MAX) {
            is_complete = false;
            break;
        }
        if is_cancelled() {
            return Err(io::ErrorKind::Interrupted.into());
        }
        (rows, bytes) = (rows + 1, bytes + len as u64);
        let line = records.line();
        match records
            .current(options)
            .and_then(|record| add(&mut profile, options, line, &record))
        {
            Err(problem) if !problem.is_ignored(options) => {
                is_valid = false;
                if !malformed.add(line, problem) {
                    break;
                }
            }
            _ => {}
        }
    }
    malformed.check()?;
    if let Some(fields) = profile
        .fields
        .as_mut()
        .filter(|_| is_complete && !header.is_empty())
    {
        remove_unused(fields, &header, options);
    }
    let is_compressed = file.is_compressed();
    let is_divisible = !is_compressed && is_divisible(file, &layout)?;
    Ok(Survey {
        layout,
        profile,
        rows,
        bytes,
        is_complete,
        is_compressed,
        is_divisible,
    })
}

/// Removes the last columns if they have neither names nor values.
fn remove_unused(fields: &mut Fields, header: &[String], options: &Options) {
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
    while fields
        .all
        .last()
        .is_some_and(|it| is_unused(fields.all.len() - 1, &it.1))
    {
        fields.all.pop();
    }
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
fn is_divisible(file: &File, layout: &Layout) -> io::Result<bool> {
    if file.bytes() < DIVIDED_BYTES_MIN || !layout.encoding().is_ascii_compatible() {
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
                input::open(file, layout.encoding(), 0..file.bytes())?.0,
                table.dialect,
            )?,
            _ => false,
        },
        Structure::Json(shape) => *shape == crate::options::Shape::Lines,
        Structure::Lines => true,
    })
}
