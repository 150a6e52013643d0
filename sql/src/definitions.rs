//! Statements that define, list and drop tables.

use std::sync::Arc;

use datafusion::common::{Result, exec_datafusion_err, plan_err};
use tokio::sync::mpsc::{Sender, channel};

use crate::engine::Engine;
use crate::keys::TABLES;
use crate::output::{self, Step};
use crate::query::attempt_until_done;
use crate::request::Request;
use crate::statement::{Statement, Target, split_word};

/// The command tag of such a statement in PostgreSQL's protocol; `None` for a query.
pub fn tag(text: &str) -> Option<&'static str> {
    split_word(text)
        .0
        .eq_ignore_ascii_case("TABLE")
        .then_some("TABLE")
}

/// TABLE ADD, LIST, SCHEMA, DROP.
pub async fn run(engine: &Arc<Engine>, request: &Request, steps: &Sender<Step>) -> Result<()> {
    let (action, rest) = split_word(split_word(&request.text).1);
    let (name, definition) = split_word(rest.trim_end().trim_end_matches(';'));
    // As names in a query.
    let name = &*name.to_ascii_lowercase();
    let sent = |_| exec_datafusion_err!("the client has left");
    let is_known = request.tables.contains_key(name);
    match action.to_ascii_uppercase().as_str() {
        "LIST" if name.is_empty() => {
            let lines = request
                .tables
                .iter()
                .map(|(name, definition)| format!("{name} {definition}\n"));
            let text: String = lines.collect();
            let text = if text.is_empty() {
                "no tables: TABLE ADD defines one\n"
            } else {
                &text
            };
            steps
                .send(Step::Rows(output::text_reply(request.connection, text)))
                .await
                .map_err(sent)
        }
        "DROP" if !is_known => plan_err!("there is no table {name}"),
        "DROP" => {
            steps
                .send(command(&["FUNCTION", "DELETE", name]))
                .await
                .map_err(sent)?;
            steps
                .send(Step::Rows(output::text_reply(request.connection, "OK")))
                .await
                .map_err(sent)
        }
        "ADD" if TABLES.contains(&name) || name.starts_with("stream:") => {
            plan_err!("{name} is the name of a built-in table")
        }
        "ADD" | "SCHEMA" if !name.is_empty() => {
            let definition = action
                .eq_ignore_ascii_case("ADD")
                .then_some(definition.trim());
            describe(engine, request, name, definition, steps).await
        }
        _ => plan_err!(
            "usage: TABLE <ADD name 'files' [(column type, ...)]|ADD name AS query|LIST|SCHEMA name|DROP name>"
        ),
    }
}

fn command(words: &[&str]) -> Step {
    Step::Commands(vec![
        words.iter().map(|word| word.as_bytes().to_vec()).collect(),
    ])
}

/// Sends the columns of a table, after storing its `definition` if there is a new one.
async fn describe(
    engine: &Arc<Engine>,
    request: &Request,
    name: &str,
    definition: Option<&str>,
    steps: &Sender<Step>,
) -> Result<()> {
    let mut request = request.clone();
    let statement = Statement {
        rows: None,
        target: Target::Client,
        sql: format!("DESCRIBE {name}"),
    };
    if let Some(definition) = definition {
        request
            .tables
            .insert(name.to_owned(), definition.to_owned());
        // An invalid definition must not replace a valid one.
        let (trial, mut unused) = channel(1);
        tokio::spawn(async move { while unused.recv().await.is_some() {} });
        attempt_until_done(engine, &request, &statement, &trial).await?;
        let code = format!("#!sql name={name}\n{definition}");
        let sent = steps
            .send(command(&["FUNCTION", "LOAD", "REPLACE", &code]))
            .await;
        sent.map_err(|_| exec_datafusion_err!("the client has left"))?;
    }
    attempt_until_done(engine, &request, &statement, steps).await
}
