//! Detects the dialect of a CSV file and where its table begins, from its first lines.
//!
//! A line is skipped only if there is evidence that it is not data. Otherwise it is reported as a malformed row.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead};
use std::ops::Range;
use std::sync::{Arc, OnceLock};

use serde::{Deserialize, Serialize};

use crate::buffer::Input;
use crate::csv::{Dialect, Splitter};
use crate::input::{self, BYTE_ORDER_MARK};
use crate::margins;
use crate::options::{Options, Treatment};
use crate::values::{self, Notation};

/// Lines and bytes that are examined; at least [`LINES_MIN`] lines.
const LINES_MAX: usize = 200;
const BYTES_MAX: usize = 256 << 10;
const LINES_MIN: usize = 3;
/// Rows that may precede the header.
const TITLE_ROWS_MAX: usize = 50;
/// Digits from which a word is a code such as `AB123`, and no name such as `address2`.
const CODE_DIGITS_MIN: usize = 3;
/// Evenly spaced integers from which a first row may have names, such as months.
const SERIES_MIN: usize = 3;
const DELIMITERS: [u8; 4] = *b",;\t|";
/// The fence of a code block, which is copied with a table from a web page.
pub const FENCE: &str = "```";

/// The structure of a CSV file.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Table {
    pub dialect: Dialect,
    /// Lines and bytes before the first row of data.
    pub skipped_lines: u64,
    pub skipped_bytes: u64,
    /// The line of the header.
    pub header: Option<u64>,
    /// Cells in a row.
    pub width: usize,
    /// A last row of totals.
    pub totals: Treatment,
    /// A row that a query has checked, and whether it has the sums of the others. The survey keeps this.
    #[serde(skip)]
    pub has_sums: Arc<OnceLock<(Vec<String>, bool)>>,
    /// Whether lines that begin with `#` precede the header. Others may then be between the rows.
    #[serde(default)]
    pub has_comments: bool,
    /// The cells of the header, unless a row of data could have them. Files that were concatenated repeat them.
    #[serde(default)]
    names: Vec<String>,
}

impl Table {
    /// Whether the current row resembles the comments before the header.
    pub fn is_comment<R>(&self, row: &Splitter<R>) -> bool {
        let start: &[u8] = if row.cells.len() == 1 { b"#" } else { b"# " };
        self.has_comments && self.width > 1 && row.text.starts_with(start)
    }

    /// Whether the current row repeats a header of several cells, possibly after a byte order mark.
    pub fn is_header<R>(&self, row: &Splitter<R>) -> bool {
        let is_name = |(name, cell): (&String, &Range<usize>)| {
            let cell = &row.text[cell.clone()];
            cell.strip_prefix(BYTE_ORDER_MARK).unwrap_or(cell) == name.as_bytes()
        };
        self.names.len() > 1
            && self.names.len() == row.cells.len()
            && self.names.iter().zip(&row.cells).all(is_name)
    }

    /// Whether the current row is the header of an appended file whose columns are renamed or in another order. It has
    /// only words, and its first cell and at least half of all are names of the header.
    #[inline]
    pub fn is_other_header<R>(&self, row: &Splitter<R>) -> bool {
        // The header is above numbers or dates, so nearly all rows end this check at once.
        if self.names.len() < 2 || row.text.iter().any(u8::is_ascii_digit) {
            return false;
        }
        let cells = || {
            let cells = row.cells.iter().map(|it| &row.text[it.clone()]);
            cells.map(|it| {
                str::from_utf8(it)
                    .unwrap_or_default()
                    .trim_start_matches('\u{feff}')
            })
        };
        let is_name = |cell: &str| self.names.iter().any(|name| name == cell);
        let is_word = |cell: &str| !values::is_missing(cell) && values::boolean(cell).is_none();
        cells().next().is_some_and(is_name)
            && cells().all(is_word)
            && cells().filter(|it| is_name(it)).count() * 2 >= self.names.len()
    }
}

/// A row of the sample.
struct Row {
    cells: Vec<String>,
    /// For each cell, whether it is a number, a date or a boolean. `None`: it is missing.
    is_typed: Vec<Option<bool>>,
    line: u64,
    /// Lines and bytes up to its end.
    end: (u64, u64),
    quoted: usize,
    begins_quoted: bool,
    is_irregular: bool,
    /// Its bytes, if they are not valid UTF-8.
    invalid_text: Option<Vec<u8>>,
    /// Whether it has a comma with a blank after it, and no quotes.
    has_blank: bool,
    /// Whether an empty row precedes it.
    follows_gap: bool,
}

impl Row {
    fn filled(&self) -> usize {
        self.cells.iter().filter(|it| !it.trim().is_empty()).count()
    }

    fn typed(&self) -> usize {
        self.is_typed.iter().filter(|it| **it == Some(true)).count()
    }

    /// The cell in a column, unless it is blank.
    fn cell(&self, column: usize) -> Option<&str> {
        Some(self.cells.get(column)?.trim()).filter(|it| !it.is_empty())
    }

    fn integer(&self, column: usize) -> Option<i64> {
        self.cell(column)?.parse().ok()
    }

    /// The number of its typed cells if they are a series such as `1,2` or `10,20,30`; otherwise 0.
    fn series_len(&self) -> usize {
        let typed = (0..self.cells.len()).filter(|it| self.is_typed[*it] == Some(true));
        let numbers: Option<Vec<i64>> = typed.map(|it| self.integer(it)).collect();
        let numbers = numbers.unwrap_or_default();
        let steps: Vec<i64> = numbers
            .windows(2)
            .map(|it| it[1].saturating_sub(it[0]))
            .collect();
        let is_series = match steps[..] {
            [] => false,
            [step] => step == 1,
            [step, ..] => step > 0 && steps.iter().all(|it| *it == step),
        };
        if is_series { numbers.len() } else { 0 }
    }

    fn is_comment(&self) -> bool {
        self.cells[0].starts_with("# ")
            || self.cells[0].starts_with(FENCE)
            || self.cells[0].ends_with(':')
    }
}

/// The first lines of a file.
struct Sample {
    text: Vec<u8>,
    /// Lines and bytes before it.
    start: (u64, u64),
    /// The delimiter that the query or the file names.
    delimiter: Option<u8>,
}

fn read_sample(input: impl BufRead, usual: u8, options: &Options) -> io::Result<Sample> {
    let plain = Dialect {
        delimiter: usual,
        quote: None,
        escape: None,
        comment: None,
        is_padded: false,
    };
    let (mut lines, mut text) = (Splitter::new(input, plain), Vec::new());
    lines.skip(options.skip.unwrap_or(0))?;
    let (mut start, mut delimiter) = ((lines.lines, lines.bytes), options.delimiter);
    for count in 0..LINES_MAX {
        if !lines.advance()? || count >= LINES_MIN && text.len() > BYTES_MAX {
            break;
        }
        // Excel's way to name the delimiter.
        if let (0, Some([named, b'\r' | b'\n', ..])) = (count, lines.text.strip_prefix(b"sep=")) {
            (start, delimiter) = ((lines.lines, lines.bytes), delimiter.or(Some(*named)));
        } else {
            text.extend_from_slice(&lines.text);
        }
    }
    Ok(Sample {
        text,
        start,
        delimiter,
    })
}

/// Returns the structure of a file and the cells of its header. `usual`: the delimiter that its name indicates.
///
/// # Errors
/// Those of `input`, or one of the first rows is ambiguous.
pub fn detect(input: Input, usual: u8, options: &Options) -> io::Result<(Table, Vec<String>)> {
    let Sample {
        text: sample,
        start,
        delimiter,
    } = read_sample(input, usual, options)?;
    let (dialect, mut rows) = choose_dialect(&sample, usual, delimiter, options)?;
    let first = if options.skip.is_some() {
        0
    } else {
        first_row(&rows)
    };
    if delimiter.is_none() {
        check_delimiter(&sample, dialect, &rows[first..])?;
    }
    let (titles, rows) = rows.split_at_mut(first);
    check_single_table(titles, rows, start.0)?;
    check_title(titles, rows, start.0, options)?;
    let has_header = !rows.is_empty() && find_header(rows, start.0, options)?;
    let mut body = usize::from(has_header);
    if has_header && has_units(rows, start.0, options)? {
        body += 1;
    }
    let end = match rows.first() {
        _ if has_header => rows[body - 1].end,
        Some(row) => (row.line - 1, row.end.1),
        None => (0, 0),
    };
    let mut names = rows
        .iter()
        .take(usize::from(has_header))
        .flat_map(|row| row.cells.clone())
        .collect();
    let table = Table {
        dialect,
        skipped_lines: start.0 + end.0,
        skipped_bytes: start.1 + end.1,
        header: has_header.then(|| start.0 + rows[0].line),
        width: align(&mut names, &rows[body..], options),
        totals: options
            .totals
            .unwrap_or_else(|| treat_totals(&rows[body..])),
        has_sums: Arc::default(),
        names: if has_header && is_evident_header(rows) {
            names.clone()
        } else {
            Vec::new()
        },
        has_comments: titles.iter().any(|it| it.cells[0].starts_with('#')),
    };
    Ok((table, names))
}

/// The dialect of a text with double quotes that begins with `head`. Its table begins in the first line with a
/// delimiter after `skip` lines.
///
/// # Errors
/// A row is too long.
pub fn detect_dialect(head: &[u8], skip: usize) -> io::Result<Dialect> {
    let has_delimiter =
        |line: &[u8]| line.starts_with(b"sep=") || line.iter().any(|it| DELIMITERS.contains(it));
    let mut lines = head.split(|it| *it == b'\n').skip(skip);
    let titles = skip.saturating_add(lines.position(has_delimiter).unwrap_or(0));
    let options = Options {
        skip: Some(titles as u64),
        quote: Some(b'"'),
        ..Options::default()
    };
    let sample = read_sample(head, b',', &options)?;
    Ok(choose_dialect(&sample.text, b',', sample.delimiter, &options)?.0)
}

fn split(sample: &[u8], dialect: Dialect) -> io::Result<Vec<Row>> {
    let is_typed = |text: &String| {
        let text = text.trim();
        let is_number = |notation| values::number(text, notation).is_some();
        let has_digit = text.bytes().any(|it| it.is_ascii_digit());
        let is_typed = has_digit
            && ([Notation::Point, Notation::Comma]
                .into_iter()
                .any(is_number)
                || values::resembles_date(text)
                || values::time_of_day(text).is_some());
        let is_missing = values::is_missing(text) || text.eq_ignore_ascii_case("nan");
        (!is_missing).then(|| is_typed || values::boolean(text).is_some())
    };
    let (mut splitter, mut rows, mut follows_gap) =
        (Splitter::new(sample, dialect), Vec::new(), false);
    while splitter.advance()? && (!splitter.is_unclosed || rows.is_empty()) {
        if splitter.is_empty() {
            follows_gap = true;
            continue;
        }
        let cells = splitter
            .cells
            .iter()
            .map(|cell| String::from_utf8_lossy(&splitter.text[cell.clone()]));
        let cells: Vec<String> = cells.map(String::from).collect();
        rows.push(Row {
            is_typed: cells.iter().map(is_typed).collect(),
            cells,
            line: splitter.line,
            end: (splitter.lines, splitter.bytes),
            quoted: splitter.quoted,
            begins_quoted: splitter.text.starts_with(b"\""),
            invalid_text: str::from_utf8(&splitter.text)
                .is_err()
                .then(|| splitter.text.clone()),
            is_irregular: splitter.is_irregular,
            has_blank: splitter.quoted == 0
                && memchr::memmem::find(&splitter.text, b", ").is_some(),
            follows_gap: std::mem::take(&mut follows_gap),
        });
    }
    Ok(rows)
}

/// The most frequent number of cells; that of later rows if several are equally frequent.
fn usual_width(rows: &[Row]) -> usize {
    let mut counts: BTreeMap<usize, (usize, u64)> = BTreeMap::new();
    for row in rows.iter().filter(|row| row.cells[0] != FENCE) {
        let count = counts.entry(row.cells.len()).or_default();
        *count = (count.0 + 1, row.line);
    }
    counts
        .into_iter()
        .max_by_key(|(_, count)| *count)
        .map_or(0, |(width, _)| width)
}

/// The dialect that yields the most regular table, and its rows.
fn choose_dialect(
    sample: &[u8],
    usual: u8,
    given: Option<u8>,
    options: &Options,
) -> io::Result<(Dialect, Vec<Row>)> {
    // By default, R separates cells by blanks, and puts the names in quotes.
    let first_line = sample.split(|it| *it == b'\n').next().unwrap_or_default();
    let has_several_names = memchr::memmem::find(first_line, b"\" \"").is_some();
    let has_numbered_row = sample[first_line.len()..].starts_with(b"\n\"1\" ");
    let has_blanks = first_line.starts_with(b"\"") && (has_several_names || has_numbered_row);
    let others = DELIMITERS
        .into_iter()
        .filter(|it| *it != usual && sample.contains(it))
        .chain(has_blanks.then_some(b' '));
    let delimiters: Vec<u8> = given.map_or_else(
        || [usual].into_iter().chain(others).collect(),
        |it| vec![it],
    );
    let mut candidates = Vec::new();
    for delimiter in delimiters {
        let (dialect, rows) = choose_quotes(sample, delimiter, options)?;
        let table = &rows[if options.skip.is_some() {
            0
        } else {
            first_row(&rows)
        }..];
        let width = table.first().map_or(0, |row| row.cells.len());
        let has_row_names = is_from_r(table);
        let fitting = table
            .iter()
            .filter(|row| has_row_names || row.cells.len() == width && !row.is_irregular)
            .count();
        let typed =
            table.iter().map(Row::typed).sum::<usize>() * 100 / (width * table.len()).max(1);
        // Cells of a single column may contain another delimiter. Its header then looks like a title.
        let is_column = rows.len() == table.len() + 1 && !table[0].follows_gap && typed == 0;
        let is_table = has_row_names || width > 1 && (delimiter == usual || !is_column);
        let score = is_table.then(|| (fitting * 10 / table.len(), fitting, typed, width));
        candidates.push((score, dialect, rows));
    }
    let best = candidates
        .into_iter()
        .min_by_key(|(score, ..)| Reverse(*score));
    let (_, mut dialect, mut rows) = best.expect("there is a delimiter");
    // A single column of numbers with decimal commas.
    let is_number =
        |row: &Row| values::number(row.cells.join(",").trim(), Notation::Comma).is_some();
    if let [first, rest @ ..] = &rows[..]
        && (given, dialect.delimiter, first.cells.len(), first.typed()) == (None, b',', 1, 0)
        && rest.iter().any(|row| row.cells.len() > 1)
        && rest.iter().all(|row| is_number(row) && !row.follows_gap)
    {
        (dialect, rows) = choose_quotes(sample, b';', options)?;
    }
    Ok((dialect, rows))
}

/// The quotes and padding for a delimiter, and the rows. RFC 4180 wins unless another form explains more.
fn choose_quotes(
    sample: &[u8],
    delimiter: u8,
    options: &Options,
) -> io::Result<(Dialect, Vec<Row>)> {
    let quote = Some(options.quote.unwrap_or(b'"')).filter(|it| *it != 0);
    let escape = options.escape.filter(|it| Some(*it) != quote && *it != 0);
    let dialect = Dialect {
        delimiter,
        quote,
        escape,
        comment: options.comment,
        is_padded: false,
    };
    let mut best = (dialect, split(sample, dialect)?);
    let has = |part: &[u8]| memchr::memmem::find(sample, part).is_some();
    let regular = |rows: &[Row]| {
        let width = usual_width(rows);
        rows.iter()
            .filter(|row| row.cells.len() == width && !row.is_irregular)
            .count()
    };
    if delimiter != b' ' && (has(&[delimiter, b' ']) || has(&[b' ', delimiter])) {
        let padded = Dialect {
            is_padded: true,
            ..dialect
        };
        let (rows, width) = (split(sample, padded)?, usual_width(&best.1));
        let is_padded = |row: &Row| {
            row.cells
                .iter()
                .any(|it| it.starts_with(' ') || it.ends_with(' '))
        };
        let table: Vec<&Row> = best
            .1
            .iter()
            .filter(|row| row.cells.len() == width)
            .collect();
        let begins_padded = |row: &&Row| {
            row.cells[1..]
                .iter()
                .all(|it| it.is_empty() || it.starts_with(' '))
        };
        let is_aligned = table.len() > 1 && table.iter().all(|row| is_padded(row))
            || width > 2 && table.iter().skip(1).all(begins_padded);
        if is_aligned || regular(&rows) > regular(&best.1) {
            best = (padded, rows);
        }
    }
    if options.escape.is_none() && has(b"\\\"") {
        let escaped = Dialect {
            escape: Some(b'\\'),
            ..best.0
        };
        let rows = split(sample, escaped)?;
        let score = |rows: &[Row]| (regular(rows), Reverse(rows.len()));
        if score(&rows) > score(&best.1) {
            best = (escaped, rows);
        }
    }
    if options.quote.is_none() && has(b"'") && best.1.iter().all(|row| row.quoted == 0) {
        let single = Dialect {
            quote: Some(b'\''),
            ..best.0
        };
        let rows = split(sample, single)?;
        let is_everywhere =
            rows.len() > 1 && rows.iter().all(|row| row.quoted > 0 && !row.is_irregular);
        if rows.len() == best.1.len() && (is_everywhere || regular(&rows) > regular(&best.1)) {
            best = (single, rows);
        }
    }
    Ok(best)
}

/// The columns in which these rows have numbers, dates or booleans, and hardly anything else.
fn typed_columns(rows: &[Row], width: usize) -> Vec<usize> {
    let is_typed = |column: &usize| {
        let cells = rows
            .iter()
            .filter(|row| row.cells.len() >= width)
            .filter_map(|row| row.is_typed[*column]);
        let (typed, all) = cells.fold((0, 0), |(typed, all), it| {
            (typed + usize::from(it), all + 1)
        });
        typed * 2 > all
    };
    (0..width).filter(is_typed).collect()
}

/// Whether the first row has no number or date, and a text above a column of such.
fn is_evident_header(rows: &[Row]) -> bool {
    let (first, typed) = (&rows[0], typed_columns(&rows[1..], rows[0].cells.len()));
    let is_named = |column: &usize| first.is_typed[*column] == Some(false);
    first.typed() == 0 && typed.iter().any(is_named) || has_numbered_names(rows)
}

/// Whether columns of numbers are named by dates, by years, or by their positions as pandas does.
fn has_numbered_names(rows: &[Row]) -> bool {
    let (first, body) = (&rows[0], &rows[1..]);
    let columns: Vec<usize> = (0..first.cells.len())
        .filter(|it| first.is_typed[*it] == Some(true))
        .collect();
    let is_date = |row: &Row, column: usize| {
        row.cells
            .get(column)
            .is_some_and(|it| values::resembles_date(it.trim()))
    };
    let is_dated =
        |column: &usize| is_date(first, *column) && !body.iter().any(|row| is_date(row, *column));
    if typed_columns(body, first.cells.len()).iter().any(is_dated) {
        return true;
    }
    let Some(names) = columns
        .iter()
        .map(|it| first.integer(*it))
        .collect::<Option<Vec<i64>>>()
    else {
        return false;
    };
    let below = || {
        body.iter()
            .flat_map(|row| columns.iter().map(move |it| row.integer(*it)))
    };
    let is_year = |value: i64| (1900..=2100).contains(&value);
    let is_sorted = names.is_sorted_by(|a, b| a < b) || names.is_sorted_by(|a, b| a > b);
    let are_years = is_sorted
        && names.iter().all(|it| is_year(*it))
        && below().flatten().filter(|it| is_year(*it)).count() * 2 < below().count();
    let are_positions = names.len() > 1
        && names.len() == first.filled()
        && names.iter().copied().eq(0..names.len() as i64);
    !names.is_empty() && (are_years || are_positions && below().any(|it| it.is_none()))
}

/// The index of the row after the titles.
fn first_row(rows: &[Row]) -> usize {
    if is_from_r(rows) && rows[1].cells[0] == "1" {
        return 0;
    }
    let width = usual_width(rows);
    let fits = |row: &Row| {
        row.cells.len() == width || row.cells.len().abs_diff(width) == 1 && row.filled() > 2
    };
    let fullest = rows
        .iter()
        .filter(|row| fits(row))
        .map(Row::filled)
        .max()
        .unwrap_or(0);
    // A spreadsheet pads its titles with delimiters. A header of pandas begins with an empty cell.
    let is_sparse = |row: &Row| {
        let begins = !row.cells[0].trim().is_empty();
        row.filled() < fullest
            && (row.filled() * 3 <= fullest * 2 && (begins || row.filled() + 1 < fullest))
    };
    let begins_table = |at: &usize| {
        let (titles, row) = (&rows[..*at], &rows[*at]);
        let is_title =
            |row: &Row| row.is_comment() || row.cells.len() < width && !fits(row) || is_sparse(row);
        let is_apart = row.follows_gap || titles.iter().all(Row::is_comment);
        let has_other_width = |row: &Row| row.cells.len() != width || row.is_comment();
        let are_lines = titles.iter().all(|it| it.cells.len() == 1);
        match row.cells.len() == width && !is_title(row) {
            false => false,
            true if is_evident_header(&rows[*at..]) => {
                titles
                    .iter()
                    .all(|it| is_title(it) || is_apart && has_other_width(it))
                    || row.follows_gap && !is_evident_header(rows)
            }
            true if titles.iter().all(|it| {
                it.is_comment() && it.cells.len() < width || it.cells[0].starts_with(FENCE)
            }) =>
            {
                true
            }
            true => {
                width > 1
                    && row.typed() == 0
                    && titles.iter().all(is_title)
                    && (is_apart || are_lines)
            }
        }
    };
    // Above texts, nothing shows that a full row such as `Name:,Town:` is a comment.
    let with_header = |at: usize| {
        let is_full = width > 1 && rows[at - 1].cells.len() == width && !is_sparse(&rows[at - 1]);
        at - usize::from(is_full && !rows[at].follows_gap && !is_evident_header(&rows[at..]))
    };
    let mut starts = 1..rows.len().min(TITLE_ROWS_MAX);
    let start = starts.clone().find(begins_table).map(with_header);
    start
        .or_else(|| starts.find(|at| follows_lines(rows, *at)))
        .unwrap_or(0)
}

/// Whether a table begins after lines of text, which may outnumber its rows or precede a single column.
fn follows_lines(rows: &[Row], at: usize) -> bool {
    let (titles, table) = rows.split_at(at);
    let width = table[0].cells.len();
    titles
        .iter()
        .all(|it| it.cells.len() == 1 && it.typed() == 0)
        && (width > 1 || table[0].follows_gap)
        && table.iter().all(|it| it.cells.len() == width)
        && is_evident_header(table)
}

/// Whether all later rows have one cell more than the first, and do not just end with a delimiter.
fn lacks_one_name(rows: &[Row]) -> bool {
    let [first, body @ ..] = rows else {
        return false;
    };
    let names = first.cells.len();
    body.iter().all(|row| row.cells.len() == names + 1)
        && body.iter().any(|row| row.cell(names).is_some())
}

/// Whether the rows are as R's `write.table` saves them: all names in quotes, and none above the distinct row names.
fn is_from_r(rows: &[Row]) -> bool {
    let mut row_names = BTreeSet::new();
    lacks_one_name(rows)
        && rows[1..].iter().all(|row| row_names.insert(&row.cells[0]))
        && rows[0].quoted == rows[0].cells.len()
        && rows
            .iter()
            .all(|row| row.begins_quoted && !row.is_irregular)
}

/// Returns whether the first row is a header, and adds an empty name to one that lacks it. `lines`: those before the
/// sample.
fn find_header(rows: &mut [Row], lines: u64, options: &Options) -> io::Result<bool> {
    if options.header == Some(false) {
        return Ok(false);
    }
    let line = lines + rows[0].line;
    if let Some(text) = &rows[0].invalid_text {
        let reason = input::invalid_byte(text, options).into_reason();
        return Err(io::Error::other(format!("line {line}: {reason}")));
    }
    let has_row_names = options.has_row_names.or(is_from_r(rows).then_some(true));
    let may_be_header = has_row_names.or(options.header).is_some() || rows[0].typed() == 0;
    if may_be_header && lacks_one_name(rows) {
        let Some(has_row_names) = has_row_names else {
            return Err(io::Error::other(format!(
                "line {line} has one cell less than the rows below it: use the option row_names=true of read_csv if \
                 these begin with row names, row_names=false if the last name is missing, or skip={line} for a title"
            )));
        };
        let header = &mut rows[0];
        let at = if has_row_names { 0 } else { header.cells.len() };
        header.cells.insert(at, String::new());
        header.is_typed.insert(at, None);
        return Ok(true);
    }
    let result = options.header.map_or_else(|| is_header(rows), Ok);
    result.map_err(|reason| {
        io::Error::other(format!(
            "line {line} may be a header or data, because {reason}: use the option header=true or header=false of \
             read_csv, or skip={line} for a title"
        ))
    })
}

/// Whether the first row is a header. It is data if its numbers and dates are where the other rows have theirs.
///
/// # Errors
/// The reason why it may be either.
fn is_header(rows: &[Row]) -> Result<bool, &'static str> {
    let (first, body) = (&rows[0], &rows[1..]);
    let typed = typed_columns(body, first.cells.len());
    let above = |is_typed| {
        typed
            .iter()
            .filter(move |it| first.is_typed[**it] == Some(is_typed))
    };
    let (values, words) = (above(true).count(), above(false).count());
    if has_numbered_names(rows) {
        let has_only_integers = |column: &usize| {
            let mut filled = rows.iter().filter(|row| row.cell(*column).is_some());
            filled.all(|row| row.integer(*column).is_some())
        };
        return match (values, words) {
            (1, 0) if above(true).all(has_only_integers) => Err("it has a year above integers"),
            _ => Ok(true),
        };
    }
    let are_series_usual = body.iter().filter(|row| row.series_len() > 0).count() * 2 > body.len();
    match (values, words) {
        _ if body.is_empty() && first.typed() == first.filled() => Ok(false),
        (0, 0) => check_names(rows, &typed).map(|()| true),
        (0, _) => Ok(true),
        (_, 0) if first.series_len() >= SERIES_MIN && !are_series_usual => {
            Err("its numbers are a series")
        }
        (_, 0) => Ok(false),
        (_, 1) if first.series_len() == 0 => Err("it has a word among numbers or dates"),
        _ => Ok(true),
    }
}

/// The character that distinguishes an address, a path or a file name from a plain name; `0` for a code or an amount.
fn value_sign(cell: &str) -> Option<char> {
    let digits = cell.bytes().filter(u8::is_ascii_digit).count();
    let is_code = digits >= CODE_DIGITS_MIN || digits > 0 && !cell.starts_with(char::is_alphabetic);
    let is_dotted = cell.trim_end_matches('.').contains('.') && !cell.contains(' ');
    let sign = ['@', '/'].into_iter().find(|it| cell.contains(*it));
    sign.or(is_code.then_some('0')).or(is_dotted.then_some('.'))
}

/// Checks that the first row has plain names. It has neither a word nor a value above the `typed` columns.
///
/// # Errors
/// The reason why it may be data.
fn check_names(rows: &[Row], typed: &[usize]) -> Result<(), &'static str> {
    let (first, body) = (&rows[0], &rows[1..]);
    let columns = || 0..first.cells.len();
    let below = |column: usize| body.iter().filter_map(move |row| row.cell(column));
    let mostly_has = |column: usize, sign: char| {
        let count = below(column)
            .filter(|it| value_sign(it) == Some(sign))
            .count();
        count * 2 > below(column).count()
    };
    let is_name = |column: usize| {
        let is_plain = first
            .cell(column)
            .is_some_and(|it| value_sign(it).is_none());
        is_plain && "@/0.".chars().any(|sign| mostly_has(column, sign)) && !typed.contains(&column)
    };
    let is_value = |column: usize| {
        first.cell(column).is_some_and(|cell| {
            // Above numbers, this can only be a mark such as `NA`.
            typed.contains(&column)
                || below(column).any(|it| it == cell)
                || value_sign(cell).is_some_and(|sign| mostly_has(column, sign))
        })
    };
    let is_unnamed = |column: usize| {
        let has_values = match typed.contains(&column) {
            true => first.filled() == 1 && first.cell(0).is_some(),
            false => body.first().is_some_and(|row| row.cell(column).is_some()),
        };
        has_values && first.cell(column).is_none()
    };
    // Several numbers or dates above texts are names, as in a timetable.
    let has_number = first.typed() == 1 || first.typed() > 1 && body.is_empty();
    let is_address = |column: usize| {
        let has_sign = |cell: &str| cell.contains('@') || cell.contains("://");
        first.cell(column).is_some_and(has_sign) && is_value(column)
    };
    if columns().any(is_name) && !columns().any(is_address) {
        Ok(())
    } else if has_number || columns().any(is_value) {
        Err("it has values instead of plain names")
    } else if columns().skip(1).any(is_unnamed) {
        // pandas and R write no name above the first column.
        Err("it is empty above a column")
    } else {
        Ok(())
    }
}

/// Whether the row below the header has units and is skipped. `lines`: those before the sample.
fn has_units(rows: &[Row], lines: u64, options: &Options) -> io::Result<bool> {
    let [header, row, body @ ..] = rows else {
        return Ok(false);
    };
    if let Some(treatment) = options.units {
        return Ok(treatment == Treatment::Skip);
    }
    let typed = typed_columns(body, row.cells.len());
    let is_clean = |column: &&usize| {
        body.iter()
            .all(|it| it.is_typed.get(**column) != Some(&Some(false)))
    };
    // A dash is the unit of plain numbers. In a row with other texts, it is a missing value.
    let has_only_dashes =
        row.cell(0).is_none() && row.cells.iter().all(|it| matches!(it.trim(), "" | "-"));
    let is_label = |column: &usize| {
        row.is_typed[*column] == Some(false) || has_only_dashes && row.cell(*column).is_some()
    };
    let labels: Vec<usize> = typed
        .iter()
        .filter(is_clean)
        .copied()
        .filter(is_label)
        .collect();
    if row.typed() > 0 || labels.is_empty() || row.cells.len() != header.cells.len() {
        return Ok(false);
    }
    let is_unit = |column: &usize| margins::is_unit(&row.cells[*column]);
    let texts: Vec<usize> = (0..row.cells.len())
        .filter(|it| row.is_typed[*it].is_some())
        .collect();
    let is_alone = typed.len() < row.cells.len() && labels == texts;
    let is_bracketed = |column: &usize| row.cells[*column].trim().starts_with(['(', '[']);
    let is_size = |column: &usize| margins::is_size(&row.cells[*column]);
    let are_evident =
        is_alone && texts.len() > 1 && !texts.iter().all(is_size) || texts.iter().all(is_bracketed);
    if !has_only_dashes && are_evident && texts.iter().all(is_unit) {
        return Ok(true);
    }
    // A single word is an odd value, unless it is a unit, or the row has nothing else, not even a first cell.
    let word = &row.cells[labels[0]];
    let is_amount = word
        .trim_matches([' ', '(', '['])
        .starts_with(|it: char| it.is_ascii_digit());
    let is_known = margins::is_unit(word) && !is_amount;
    let is_doubtful = match texts.len() {
        0 => has_only_dashes,
        1 => {
            (is_known || labels[0] > 0) && !margins::is_placeholder(word) && !margins::is_size(word)
        }
        _ => is_known || labels.len() > 1,
    };
    if !is_doubtful {
        return Ok(false);
    }
    Err(io::Error::other(format!(
        "line {} has texts above numbers, like units or a second header: use the option units='skip' or units='keep' \
         of read_csv, or skip={} to read it as the header",
        lines + row.line,
        lines + row.line - 1
    )))
}

/// Returns the number of cells in a row, and adapts the header if only it or only the rows end with a delimiter.
fn align(names: &mut Vec<String>, body: &[Row], options: &Options) -> usize {
    let is_blank = |cells: &[String]| cells.iter().all(|it| it.trim().is_empty());
    let width = usual_width(body);
    if names.is_empty() {
        let mut widths = body.iter().map(|row| row.cells.len());
        let width = if options.pads_rows {
            widths.max()
        } else {
            widths.next()
        };
        return width.unwrap_or(0);
    }
    let ends_blank = |row: &Row| row.cells.len() == width && is_blank(&row.cells[width - 1..]);
    if width == names.len() + 1 && body.iter().all(ends_blank)
        || (1..names.len()).contains(&width) && is_blank(&names[width..])
    {
        names.resize(width, String::new());
    }
    names.len()
}

/// Whether a last row of totals is rejected. It is not if other rows have such a label as well.
fn treat_totals(body: &[Row]) -> Treatment {
    let last = body
        .iter()
        .rposition(|row| row.filled() > 1 || row.typed() > 0);
    let is_labelled = |row: &Row| row.cells.iter().any(|it| margins::is_totals_label(it));
    match last.is_none_or(|at| body[..at].iter().any(is_labelled)) {
        true => Treatment::Keep,
        false => Treatment::Reject,
    }
}

/// Checks that a title is not the header of a single column. `lines`: those before the sample.
fn check_title(titles: &[Row], rows: &[Row], lines: u64, options: &Options) -> io::Result<()> {
    let Some(first) = rows.first() else {
        return Ok(());
    };
    let line = lines + first.line;
    let is_pair = |row: &Row| row.cells.len() == 2 && row.typed() == 0 && row.has_blank;
    if let [title] = titles
        && options.delimiter.is_none()
        && title.cells.len() == 1
        && !title.is_comment()
        && !first.follows_gap
        && rows.iter().all(is_pair)
    {
        return Err(io::Error::other(format!(
            "line {} is a title, or the header of one column with commas: use the option skip={} or delim=';' of \
             read_csv",
            lines + title.line,
            line - 1
        )));
    }
    Ok(())
}

/// Checks that no other delimiter divides all rows of the table as well. Tabs hardly occur within cells, and quotes
/// show where cells end.
fn check_delimiter(sample: &[u8], dialect: Dialect, rows: &[Row]) -> io::Result<()> {
    let is_table = |rows: &[Row]| {
        let width = rows.first().map_or(0, |row| row.cells.len());
        let fits = |row: &Row| row.cells.len() == width && !row.is_irregular;
        rows.len() > 1 && width > 1 && rows.iter().all(fits)
    };
    let typed_percent = |rows: &[Row]| {
        let cells = rows.len() * rows[0].cells.len();
        rows.iter().map(Row::typed).sum::<usize>() * 100 / cells
    };
    let has_quotes = rows.iter().any(|row| row.quoted > 0);
    if dialect.delimiter == b'\t' || has_quotes || !is_table(rows) {
        return Ok(());
    }
    for delimiter in DELIMITERS {
        let has_it = |cell: &String| cell.contains(char::from(delimiter));
        if delimiter == dialect.delimiter || !rows[0].cells.iter().any(has_it) {
            continue;
        }
        let mut others = split(
            sample,
            Dialect {
                delimiter,
                ..dialect
            },
        )?;
        others.retain(|row| row.line >= rows[0].line);
        if !is_table(&others) {
            continue;
        }
        // Without a header, the reading with more numbers is evident, as in `1,5;2,5`.
        let has_header = rows[0].typed() + others[0].typed() == 0;
        if has_header || typed_percent(&others) >= typed_percent(rows) {
            let [one, other] = [dialect.delimiter, delimiter].map(|it| it.escape_ascii());
            return Err(io::Error::other(format!(
                "both '{one}' and '{other}' divide every row: use the option delim='{one}' or delim='{other}' of \
                 read_csv"
            )));
        }
    }
    Ok(())
}

/// Checks that the titles are not a table themselves, as in files that were concatenated after a column was added.
/// Pairs of a label and a value are titles. `lines`: those before the sample.
fn check_single_table(titles: &[Row], rows: &[Row], lines: u64) -> io::Result<()> {
    let Some(header) = rows.first() else {
        return Ok(());
    };
    let is_name = |cell: &&String| !cell.trim().is_empty() && header.cells.contains(cell);
    for (at, [upper, lower]) in titles.array_windows().enumerate() {
        let are_rows = upper.filled() > 1
            && upper.cells.len() == lower.cells.len()
            && !upper.is_comment()
            && !lower.is_comment();
        let repeats_names = upper.cells.iter().filter(is_name).count() > 1;
        let lacks_label = lower.is_typed[0] == Some(true) && lower.filled() > 1;
        let is_wide = lower.filled() > 2 && is_evident_header(&titles[at..]);
        if are_rows && (repeats_names || lacks_label || is_wide) {
            let line = lines + header.line;
            return Err(io::Error::other(format!(
                "line {} may begin a table, and line {line} another one: save each as a file, or use the option \
                 skip={} of read_csv to read only the last one",
                lines + upper.line,
                line - 1
            )));
        }
    }
    Ok(())
}
