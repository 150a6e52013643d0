//! `COPY … TO STDOUT`: its options, and the rows of a result in its formats.

use std::iter::Peekable;
use std::ops::Range;

use datafusion::sql::sqlparser::tokenizer::Token;
use pgwire::messages::data::FieldDescription;

use super::arrays;
use super::link::{Failure, Result, SYNTAX, UNSUPPORTED};
use super::literals::{boolean, word};
use crate::syntax::dialect;

/// The signature, the flags and the length of the extensions of the binary format.
const BINARY_HEAD: &[u8] = b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0";
/// Bytes of the type and the length of a message.
const MESSAGE_HEAD_BYTES: usize = 5;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Format {
    #[default]
    Text,
    Csv,
    Binary,
}

/// The statement: its query and its options.
#[derive(Default)]
pub struct Export {
    pub sql: String,
    format: Format,
    has_header: bool,
    delimiter: Option<u8>,
    null: Option<String>,
    quote: Option<u8>,
    escape: Option<u8>,
    /// The columns of `FORCE_QUOTE`, or `*`.
    quoted: Vec<String>,
}

fn usage() -> Failure {
    let text = "usage: COPY <table [(column, ...)]|(query)> TO STDOUT [(option [value], ...)]";
    Failure::new(SYNTAX, text)
}

fn is_word(token: &Token, expected: &str) -> bool {
    matches!(token, Token::Word(it) if it.quote_style.is_none() && it.value.eq_ignore_ascii_case(expected))
}

/// The query for the tokens between `COPY` and `TO`.
fn query(sql: &str, source: &[(Token, Range<usize>)]) -> Result<String> {
    let (Some(first), Some(last)) = (source.first(), source.last()) else {
        return Err(usage());
    };
    match source.iter().find(|it| it.0 == Token::LParen) {
        None => Ok(format!("SELECT * FROM {}", &sql[first.1.start..last.1.end])),
        Some(_) if last.0 != Token::RParen => Err(usage()),
        Some((_, open)) => {
            let (table, inner) = (
                &sql[first.1.start..open.start],
                &sql[open.end..last.1.start],
            );
            Ok(match table {
                "" => inner.trim().to_owned(),
                _ => format!("SELECT {inner} FROM {table}"),
            })
        }
    }
}

impl Export {
    /// Parses a statement, with options in parentheses or in the syntax before PostgreSQL 9.
    pub fn parse(sql: &str) -> Result<Export> {
        let (tokens, mut depth) = (dialect::tokens(sql), 0);
        let direction = tokens.iter().position(|(token, _)| {
            depth += i32::from(*token == Token::LParen) - i32::from(*token == Token::RParen);
            depth == 0 && (is_word(token, "to") || is_word(token, "from"))
        });
        let (head, rest) = tokens.split_at(direction.ok_or_else(usage)?);
        let options = match rest {
            [to, target, options @ ..] if is_word(&to.0, "to") && is_word(&target.0, "stdout") => {
                options
            }
            _ => {
                let text =
                    "COPY can only send a result TO STDOUT; INTO 'file' writes a file on the node";
                return Err(Failure::new(UNSUPPORTED, text));
            }
        };
        let is_binary = head.len() > 2 && is_word(&head[1].0, "binary");
        let mut export = Export {
            sql: query(sql, &head[1 + usize::from(is_binary)..])?,
            format: if is_binary {
                Format::Binary
            } else {
                Format::Text
            },
            ..Export::default()
        };
        let mut options = options.iter().map(|it| it.0.clone()).peekable();
        while let Some(token) = options.next() {
            if !matches!(token, Token::LParen | Token::RParen | Token::Comma) {
                export.set(&word(token), &mut options)?;
            }
        }
        export.check().map(|()| export)
    }

    /// Applies an option, whose value is the start of `rest`.
    fn set(&mut self, name: &str, rest: &mut Peekable<impl Iterator<Item = Token>>) -> Result<()> {
        rest.next_if(|it| is_word(it, "as") || name == "force" && is_word(it, "quote"));
        let mut value = || rest.next().map(word).ok_or_else(usage);
        let invalid =
            |text: &str| Failure::new("22023", format!("the option {name} of COPY must be {text}"));
        let letter = |text: String| match text.as_bytes() {
            [letter] if !b"\r\n".contains(letter) => Ok(Some(*letter)),
            _ => Err(invalid("one ASCII character other than a line break")),
        };
        match name {
            "with" => {}
            "binary" => self.format = Format::Binary,
            "csv" => self.format = Format::Csv,
            "format" => {
                self.format = match &*value()? {
                    "text" => Format::Text,
                    "csv" => Format::Csv,
                    "binary" => Format::Binary,
                    _ => return Err(invalid("text, csv or binary")),
                }
            }
            "header" => {
                let value = rest.next_if(|it| boolean(&word(it.clone())).is_some());
                self.has_header = value.and_then(|it| boolean(&word(it))).unwrap_or(true);
            }
            "delimiter" => self.delimiter = letter(value()?)?,
            "quote" => self.quote = letter(value()?)?,
            "escape" => self.escape = letter(value()?)?,
            "null" => self.null = Some(value()?),
            "encoding" => {
                if !matches!(&*value()?.to_lowercase(), "utf8" | "utf-8") {
                    return Err(invalid("UTF8"));
                }
            }
            "force" | "force_quote" => {
                rest.next_if_eq(&Token::LParen);
                self.quoted = vec![rest.next().map(word).ok_or_else(usage)?];
                while self.quoted != ["*"] && rest.next_if_eq(&Token::Comma).is_some() {
                    self.quoted.extend(rest.next().map(word));
                }
            }
            _ => {
                return Err(Failure::new(
                    SYNTAX,
                    format!("COPY TO has no option {name}"),
                ));
            }
        }
        Ok(())
    }

    /// Rejects options that the format would ignore, or with which the output could not be read again.
    fn check(&self) -> Result<()> {
        let (delimiter, has_quotes) = (self.delimiter(), self.quote.or(self.escape).is_some());
        let text = match self.format {
            Format::Text | Format::Binary if has_quotes || !self.quoted.is_empty() => {
                "QUOTE, ESCAPE and FORCE_QUOTE of COPY need the format csv"
            }
            Format::Binary
                if self.has_header || self.delimiter.is_some() || self.null.is_some() =>
            {
                "HEADER, DELIMITER and NULL of COPY need the format text or csv"
            }
            Format::Text if matches!(delimiter, b'\\' | b'.' | b'a'..=b'z' | b'0'..=b'9') => {
                "the delimiter of COPY cannot be a backslash, a period, a digit or a lowercase letter"
            }
            Format::Csv if delimiter == self.quote.unwrap_or(b'"') => {
                "the delimiter of COPY must differ from its quote"
            }
            _ if self
                .null()
                .iter()
                .any(|it| [delimiter, b'\r', b'\n'].contains(it)) =>
            {
                "the option null of COPY cannot contain the delimiter or a line break"
            }
            _ => return Ok(()),
        };
        Err(Failure::new(UNSUPPORTED, text))
    }

    pub fn is_binary(&self) -> bool {
        self.format == Format::Binary
    }

    fn delimiter(&self) -> u8 {
        (self.delimiter).unwrap_or(if self.format == Format::Csv {
            b','
        } else {
            b'\t'
        })
    }

    fn null(&self) -> &[u8] {
        let usual = if self.format == Format::Csv {
            ""
        } else {
            "\\N"
        };
        self.null.as_deref().unwrap_or(usual).as_bytes()
    }

    /// For each column, whether its values are always in quotes.
    pub fn forced_quotes(&self, columns: &[FieldDescription]) -> Result<Vec<bool>> {
        let is_missing =
            |name: &&String| *name != "*" && columns.iter().all(|it| it.name != **name);
        if let Some(name) = self.quoted.iter().find(is_missing) {
            return Err(Failure::new(
                "42703",
                format!("there is no column {name} for FORCE_QUOTE"),
            ));
        }
        let is_forced = |column: &FieldDescription| {
            self.quoted.iter().any(|it| it == "*" || *it == column.name)
        };
        Ok(columns.iter().map(is_forced).collect())
    }

    /// The bytes before the first row.
    pub fn head(&self, columns: &[FieldDescription]) -> Vec<u8> {
        let mut head = Vec::from(if self.is_binary() { BINARY_HEAD } else { &[] });
        if self.has_header {
            let names: Vec<_> = columns.iter().map(|it| Some(it.name.as_bytes())).collect();
            self.put_line(&names, &[], &mut head);
        }
        head
    }

    /// The bytes after the last row.
    pub fn tail(&self) -> &[u8] {
        if self.is_binary() { &[0xff; 2] } else { &[] }
    }

    /// Appends the row in a message `DataRow`, whose body is already that of the binary format.
    pub fn put_row(&self, message: &[u8], forced_quotes: &[bool], out: &mut Vec<u8>) {
        let body = &message[MESSAGE_HEAD_BYTES..];
        match self.is_binary() {
            true => out.extend_from_slice(body),
            false => self.put_line(
                &arrays::values(&body[2..]).unwrap_or_default(),
                forced_quotes,
                out,
            ),
        }
    }

    fn put_line(&self, values: &[Option<&[u8]>], forced_quotes: &[bool], out: &mut Vec<u8>) {
        for (at, value) in values.iter().enumerate() {
            out.extend((at > 0).then(|| self.delimiter()));
            match value {
                None => out.extend_from_slice(self.null()),
                Some(value) if self.format == Format::Csv => {
                    // A line with only `\.` would end the data.
                    let is_forced =
                        forced_quotes.get(at) == Some(&true) || values == [Some(&b"\\."[..])];
                    self.put_csv(value, is_forced, out);
                }
                Some(value) => self.put_text(value, out),
            }
        }
        out.push(b'\n');
    }

    fn put_text(&self, value: &[u8], out: &mut Vec<u8>) {
        for &byte in value {
            match byte {
                0x08..=0x0d => out.extend([b'\\', b"btnvfr"[usize::from(byte - 0x08)]]),
                _ if byte == b'\\' || byte == self.delimiter() => out.extend([b'\\', byte]),
                _ => out.push(byte),
            }
        }
    }

    fn put_csv(&self, value: &[u8], is_forced: bool, out: &mut Vec<u8>) {
        let quote = self.quote.unwrap_or(b'"');
        let (escape, special) = (
            self.escape.unwrap_or(quote),
            [self.delimiter(), quote, b'\r', b'\n'],
        );
        if !is_forced && value != self.null() && !value.iter().any(|it| special.contains(it)) {
            return out.extend_from_slice(value);
        }
        out.push(quote);
        for &byte in value {
            out.extend((byte == quote || byte == escape).then_some(escape));
            out.push(byte);
        }
        out.push(quote);
    }
}
