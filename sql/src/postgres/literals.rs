//! Texts and names in quotes, and the words of a statement.

use datafusion::common::{Result, plan_err};
use datafusion::sql::sqlparser::tokenizer::Token;
use marline_reader::records::excerpt;

use crate::syntax::dialect;

/// Words that a name can be only in quotes.
pub const RESERVED: &str = "all and any array as asc between both case cast check collate column constraint create \
    cross default desc distinct do else end except exists false fetch for foreign from full grant group having ilike \
    in inner intersect interval into is join lateral leading left like limit natural not null offset on only or order \
    outer position primary references right row select similar some table then time timestamp to trailing true union \
    unique user using values when where window with";

/// A text as a literal.
pub fn quote(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// A name, in quotes if it needs them.
pub fn identifier(name: &str) -> String {
    let is_letter = |it: char| it.is_ascii_lowercase() || it == '_';
    let is_plain =
        name.starts_with(is_letter) && name.chars().all(|it| is_letter(it) || it.is_ascii_digit());
    match is_plain && !RESERVED.split(' ').any(|it| it == name) {
        true => name.to_owned(),
        false => format!("\"{}\"", name.replace('"', "\"\"")),
    }
}

/// The value of a word such as `on` or `false`.
pub fn boolean(text: &str) -> Option<bool> {
    match &*text.to_ascii_lowercase() {
        "t" | "true" | "y" | "yes" | "on" | "1" => Some(true),
        "f" | "false" | "n" | "no" | "off" | "0" => Some(false),
        _ => None,
    }
}

/// A token without its quotes; in lower case if it has none.
pub fn word(token: Token) -> String {
    match token {
        Token::Word(word) if word.quote_style.is_some() => word.value,
        Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text) => text,
        other => other.to_string().to_lowercase(),
    }
}

/// The parts of a name such as `public."Orders"`.
///
/// # Errors
/// The text is no name.
pub fn name_parts(text: &str) -> Result<Vec<String>> {
    let tokens = dialect::tokens(text);
    let parts = tokens
        .split(|it| it.0 == Token::Period)
        .map(|part| match part {
            [(name @ Token::Word(_), _)] => Ok(word(name.clone())),
            _ => plan_err!("{} is no name", excerpt(text)),
        });
    parts.collect()
}
