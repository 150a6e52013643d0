//! `SHOW name` and `SHOW ALL`. They run as queries, so that their results have all formats.

use datafusion::common::{Result, plan_err};

use super::literals::word;
use super::variables;
use super::wanted::Wanted;
use crate::plan::Plan;
use crate::session::Session;
use crate::statement::split_word;
use crate::syntax::dialect;

/// The result of a statement, if it shows settings.
///
/// # Errors
/// There is no such setting.
pub fn plan(session: &Session, wanted: &Wanted, sql: &str) -> Result<Option<Plan>> {
    let (first, rest) = split_word(sql);
    if !first.eq_ignore_ascii_case("SHOW") {
        return Ok(None);
    }
    let words: Vec<_> = dialect::tokens(rest)
        .into_iter()
        .map(|it| word(it.0))
        .collect();
    let value =
        |name: &str| (wanted.settings.get(&name.to_lowercase()).cloned()).unwrap_or_default();
    let plan = match (variables::find(&words.concat()), &words[..]) {
        (Some(it), _) => {
            Plan::of_texts(&session.context, [it.name], &[[value(it.name)]], Vec::new())
        }
        (None, [only]) if only == "all" => {
            let row =
                |it: &variables::Variable| [it.name.to_owned(), value(it.name), it.describe()];
            let rows: Vec<_> = variables::ALL.iter().map(row).collect();
            let names = ["name", "setting", "description"];
            Plan::of_texts(&session.context, names, &rows, Vec::new())
        }
        (None, [name]) if !matches!(&**name, "tables" | "functions") => {
            plan_err!("Marline has no setting {name}")
        }
        _ => return Ok(None),
    };
    plan.map(Some)
}
