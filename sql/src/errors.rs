//! Errors for people: a line or two about the query, without the names of DataFusion's parts.

use datafusion::common::{DataFusionError, SchemaError};

use crate::misfit;

/// Characters of a message at most.
const CHARS_MAX: usize = 600;
/// Columns that a message lists.
const COLUMNS_MAX: usize = 20;
const PREFIXES: [&str; 8] = [
    "Error during planning: ",
    "Execution error: ",
    "SQL error: ",
    "External error: ",
    "Arrow error: ",
    "Cast error: ",
    "Schema error: ",
    "Internal error: ",
];
/// Texts with which the part for developers begins.
const APPENDICES: [&str; 5] = [
    "\n\nbacktrace",
    "\n\tCandidate functions",
    "\nThis issue was likely caused",
    "\nThis was likely caused",
    " You might need to add explicit type casts",
];

/// The message for a subquery that cannot be computed.
const SUBQUERY: &str = "this subquery is not supported in this place, or with this reference to its outer query: write it as a join";
/// Texts that show that DataFusion has failed to turn a subquery into a join.
const SUBQUERIES: [&str; 4] = [
    "<subquery>",
    "OuterReferenceColumn",
    "__correlated_sq_",
    "__scalar_sq_",
];

/// Parts of the messages of tonic if another engine cannot be reached or stops answering.
const CONNECTION_ERRORS: [&str; 4] = [
    "code: '",
    "transport error",
    "h2 protocol error",
    "tcp connect error",
];

/// Whether another engine was lost. Errors of connections between engines arrive as text.
pub fn is_lost(error: &DataFusionError) -> bool {
    let text = error.to_string();
    CONNECTION_ERRORS.iter().any(|part| text.contains(part))
}

/// Whether an engine was lost before it had a task of the query, which is then not the cause.
pub fn precedes_tasks(error: &DataFusionError) -> bool {
    let text = error.to_string();
    text.contains("tcp connect error") || text.contains("TRYAGAIN")
}

/// Whether a query is repeated after an error, because an engine or a leader was lost.
pub fn is_temporary(error: &DataFusionError) -> bool {
    is_lost(error) || error.to_string().contains("TRYAGAIN")
}

/// The message for an error.
pub fn message(error: &DataFusionError) -> String {
    let mut text = match error.find_root() {
        DataFusionError::ResourcesExhausted(cause) => {
            format!("the query needs more than sql-memory: {cause}")
        }
        cause @ (DataFusionError::NotImplemented(_) | DataFusionError::SchemaError(..))
            if SUBQUERIES.iter().any(|it| cause.to_string().contains(it)) =>
        {
            SUBQUERY.to_owned()
        }
        DataFusionError::Plan(text) if text.contains("subquery can only be used in") => {
            SUBQUERY.to_owned()
        }
        // All names were resolved before. The optimizer has moved a subquery away from the columns of its outer query.
        DataFusionError::SchemaError(..) if error.to_string().contains("Optimizer rule") => {
            SUBQUERY.to_owned()
        }
        DataFusionError::SchemaError(cause, _) if lacks_column(error) => no_column(cause),
        cause => cause.to_string(),
    };
    for appendix in APPENDICES {
        text.truncate(text.find(appendix).unwrap_or(text.len()));
    }
    // The reasons for which each signature was rejected precede this summary.
    let start = text.rfind("No function matches").unwrap_or(0);
    let text = wrong_argument(&text).unwrap_or_else(|| text[start..].to_owned());
    let mut text = misfit::strip(&text);
    while let Some(rest) = PREFIXES.iter().find_map(|prefix| text.strip_prefix(prefix)) {
        text = rest;
    }
    let parser = text
        .strip_prefix("ParserError(\"")
        .and_then(|text| text.strip_suffix("\")"));
    let text = parser.map_or_else(|| text.to_owned(), |it| it.replace("\\\"", "\""));
    let more = if text.chars().nth(CHARS_MAX).is_some() {
        "…"
    } else {
        ""
    };
    let line: String = text
        .chars()
        .take(CHARS_MAX)
        .map(|c| if c.is_control() { ' ' } else { c })
        .collect();
    format!("{}{more}", line.trim_end_matches('.'))
}

/// Whether the cause of an error is an unknown column.
pub fn lacks_column(error: &DataFusionError) -> bool {
    match error.find_root() {
        DataFusionError::SchemaError(cause, _) => {
            matches!(**cause, SchemaError::FieldNotFound { .. })
        }
        _ => false,
    }
}

/// The short form of an error that lists each signature of a function.
fn wrong_argument(text: &str) -> Option<String> {
    let between = |start: &str, end: &str| Some(text.split_once(start)?.1.split_once(end)?.0);
    let function = between("Function '", "' failed to match any signature")?;
    Some(match between("but received ", " (DataType") {
        Some(received) => {
            format!("the function {function} cannot take a value of the type {received} there")
        }
        None => format!("the function {function} cannot take these arguments"),
    })
}

fn no_column(error: &SchemaError) -> String {
    let SchemaError::FieldNotFound {
        field,
        valid_fields,
    } = error
    else {
        return error.to_string();
    };
    let is_visible = valid_fields.iter().any(|it| it.relation == field.relation);
    if let Some(table) = field.relation.as_ref().filter(|_| !is_visible) {
        return format!(
            "{} refers to no table in this place: a subquery in FROM sees a table {table} before it only with LATERAL",
            field.flat_name()
        );
    }
    let mut names: Vec<&str> = Vec::new();
    for column in valid_fields {
        if !names.contains(&column.name.as_str()) {
            names.push(&column.name);
        }
    }
    let others = if names.len() > COLUMNS_MAX {
        " and others"
    } else {
        ""
    };
    names.truncate(COLUMNS_MAX);
    match names.is_empty() {
        true => format!("there is no column {}", field.flat_name()),
        false => format!(
            "there is no column {}, only {}{others}",
            field.flat_name(),
            names.join(", ")
        ),
    }
}
