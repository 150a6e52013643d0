//! Statements that define, list and drop tables: `TABLE`, `CREATE` and `DROP`.
//!
//! The node keeps each definition as a function library of the engine `sql`, so the permissions of `FUNCTION` apply.

use std::ops::Range;
use std::sync::Arc;

use datafusion::common::{Result, exec_datafusion_err, plan_err};
use datafusion::sql::sqlparser::tokenizer::Token;
use tokio::sync::mpsc::{Sender, channel};

use crate::engine::Engine;
use crate::keys::TABLES;
use crate::output::{self, Step};
use crate::postgres::literals;
use crate::query::attempt_until_done;
use crate::request::Request;
use crate::statement::{Statement, Target, split_word};
use crate::syntax::{dialect, views};

/// The command tag of such a statement in PostgreSQL's protocol; `None` for a query.
pub fn tag(text: &str) -> Option<&'static str> {
    let first = split_word(text).0.to_ascii_uppercase();
    let is_view = || Words::of(text).kind() == Some(true);
    Some(match &*first {
        "TABLE" => "TABLE",
        "CREATE" if is_view() => "CREATE VIEW",
        "CREATE" => "CREATE TABLE",
        "DROP" if is_view() => "DROP VIEW",
        "DROP" => "DROP TABLE",
        _ => return None,
    })
}

/// Runs such a statement.
///
/// # Errors
/// It is invalid, or so is its definition.
pub async fn run(engine: &Arc<Engine>, request: &Request, steps: &Sender<Step>) -> Result<()> {
    let (client, text) = (
        Client {
            engine,
            request,
            steps,
        },
        request.text.trim().trim_end_matches(';'),
    );
    match split_word(text) {
        (word, rest) if word.eq_ignore_ascii_case("TABLE") => client.table(rest).await,
        (word, _) if word.eq_ignore_ascii_case("CREATE") => client.create(Words::of(text)).await,
        _ => client.remove(Words::of(text)).await,
    }
}

/// The tokens of `CREATE` or `DROP` that are not read yet.
struct Words<'a> {
    text: &'a str,
    rest: Vec<(Token, Range<usize>)>,
    replaces: bool,
}

impl<'a> Words<'a> {
    fn of(text: &'a str) -> Words<'a> {
        let mut words = Words {
            text,
            rest: dialect::tokens(text).into_iter().skip(1).collect(),
            replaces: false,
        };
        words.replaces = words.take("or replace");
        words
    }

    /// Reads these words if they follow.
    fn take(&mut self, words: &str) -> bool {
        let count = words.split(' ').count();
        let next = self
            .rest
            .iter()
            .take(count)
            .map(|it| self.text[it.1.clone()].to_ascii_lowercase());
        let follows = next.eq(words.split(' '));
        self.rest.drain(..count * usize::from(follows));
        follows
    }

    /// Reads `TABLE` or `VIEW`, and returns whether it is a view.
    fn kind(&mut self) -> Option<bool> {
        let is_view = self.take("view");
        (is_view || self.take("table") || self.take("external table")).then_some(is_view)
    }

    /// Reads the name of a table. As in `TABLE ADD`, it is in lower case.
    fn name(&mut self) -> Option<String> {
        self.take("public .");
        let is_word = matches!(self.rest.first(), Some((Token::Word(_), _)));
        is_word.then(|| literals::word(self.rest.remove(0).0).to_ascii_lowercase())
    }

    /// The rest of `CREATE` as a definition of `TABLE ADD`.
    fn definition(&self, is_view: bool) -> Option<String> {
        let start = self.rest.first()?.1.start;
        match &self.rest[..] {
            _ if is_view => {
                views::query_of(&self.text[start..]).map(|it| format!("AS {}", it.trim()))
            }
            [.., (_, word), (Token::SingleQuotedString(pattern), _)]
                if self.text[word.clone()].eq_ignore_ascii_case("location")
                    && (start == word.start || self.rest[0].0 == Token::LParen) =>
            {
                Some(
                    format!(
                        "{} {}",
                        literals::quote(pattern),
                        &self.text[start..word.start]
                    )
                    .trim()
                    .to_owned(),
                )
            }
            _ => None,
        }
    }
}

/// The client of a statement.
struct Client<'a> {
    engine: &'a Arc<Engine>,
    request: &'a Request,
    steps: &'a Sender<Step>,
}

impl Client<'_> {
    async fn send(&self, step: Step) -> Result<()> {
        self.steps
            .send(step)
            .await
            .map_err(|_| exec_datafusion_err!("the client has left"))
    }

    async fn reply(&self, text: &str) -> Result<()> {
        self.send(Step::Rows(output::text_reply(
            self.request.connection,
            text,
        )))
        .await
    }

    async fn command(&self, words: &[&str]) -> Result<()> {
        self.send(Step::Commands(vec![
            words.iter().map(|it| it.as_bytes().to_vec()).collect(),
        ]))
        .await
    }

    /// `TABLE ADD`, `LIST`, `SCHEMA` and `DROP`.
    async fn table(&self, rest: &str) -> Result<()> {
        let (action, rest) = split_word(rest);
        let (name, definition) = split_word(rest);
        // As names in a query.
        let (name, tables) = (&*name.to_ascii_lowercase(), &self.request.tables);
        match action.to_ascii_uppercase().as_str() {
            "LIST" if name.is_empty() && tables.is_empty() => {
                self.reply("no tables: TABLE ADD defines one\n").await
            }
            "LIST" if name.is_empty() => {
                let lines = tables
                    .iter()
                    .map(|(name, definition)| format!("{name} {definition}\n"));
                self.reply(&lines.collect::<String>()).await
            }
            "DROP" => self.delete(name).await,
            "ADD" if !name.is_empty() => {
                let request = self.store(name, definition.trim(), true).await?;
                describe(self.engine, &request, name, self.steps).await
            }
            "SCHEMA" if !name.is_empty() => {
                describe(self.engine, self.request, name, self.steps).await
            }
            _ => plan_err!(
                "usage: TABLE <ADD name 'files' [(column type, ...)]|ADD name AS query|LIST|SCHEMA name|DROP name>"
            ),
        }
    }

    async fn create(&self, mut words: Words<'_>) -> Result<()> {
        let (is_view, may_exist, name) = (words.kind(), words.take("if not exists"), words.name());
        let (Some(name), Some(definition)) = (name, is_view.and_then(|it| words.definition(it)))
        else {
            return plan_err!(
                "usage: CREATE [OR REPLACE] <TABLE name [(column type, ...)] LOCATION 'hash:user:*'|VIEW name AS query>"
            );
        };
        match self.request.tables.contains_key(&name) && !words.replaces {
            true if may_exist => {}
            true => return plan_err!("the table {name} exists already: use CREATE OR REPLACE"),
            false => drop(self.store(&name, &definition, words.replaces).await?),
        }
        self.reply("OK").await
    }

    async fn remove(&self, mut words: Words<'_>) -> Result<()> {
        let (kind, may_lack, name) = (words.kind(), words.take("if exists"), words.name());
        let is_view = |name: &str| Some(views::query_of(self.request.tables.get(name)?).is_some());
        match (kind, name) {
            (Some(kind), Some(name)) if is_view(&name) == Some(!kind) => {
                plan_err!(
                    "{name} is of another kind: use DROP {}",
                    if kind { "TABLE" } else { "VIEW" }
                )
            }
            (Some(_), Some(name)) if words.rest.is_empty() => {
                match may_lack && !self.request.tables.contains_key(&name) {
                    true => self.reply("OK").await,
                    false => self.delete(&name).await,
                }
            }
            _ => plan_err!("usage: DROP <TABLE|VIEW> [IF EXISTS] name"),
        }
    }

    async fn delete(&self, name: &str) -> Result<()> {
        if !self.request.tables.contains_key(name) {
            return plan_err!("there is no table {name}");
        }
        self.command(&["FUNCTION", "DELETE", name]).await?;
        self.reply("OK").await
    }

    /// Stores a definition, and returns the request with it.
    async fn store(&self, name: &str, definition: &str, replaces: bool) -> Result<Request> {
        if TABLES.contains(&name) || name.starts_with("stream:") {
            return plan_err!("{name} is the name of a built-in table");
        }
        if !name
            .chars()
            .all(|it| it.is_ascii_alphanumeric() || it == '_')
        {
            return plan_err!("the name of a table has only letters, digits and underscores");
        }
        // A view of the command `SQL` follows `sql-dialect`, like the queries of that command.
        let definition = match self.request.postgres {
            Some(_) => views::with_dialect(definition, self.request.dialect),
            None => definition.to_owned(),
        };
        let mut request = self.request.clone();
        request.tables.insert(name.to_owned(), definition.clone());
        // An invalid definition must not replace a valid one.
        let (trial, mut unused) = channel(1);
        tokio::spawn(async move { while unused.recv().await.is_some() {} });
        describe(self.engine, &request, name, &trial).await?;
        let code = format!("#!sql name={name}\n{definition}");
        match replaces {
            true => {
                self.command(&["FUNCTION", "LOAD", "REPLACE", &code])
                    .await?
            }
            false => self.command(&["FUNCTION", "LOAD", &code]).await?,
        }
        Ok(request)
    }
}

/// Sends the columns of a table.
async fn describe(
    engine: &Arc<Engine>,
    request: &Request,
    name: &str,
    steps: &Sender<Step>,
) -> Result<()> {
    let statement = Statement {
        rows: None,
        target: Target::Client,
        sql: format!("DESCRIBE {name}"),
    };
    attempt_until_done(engine, request, &statement, steps).await
}
