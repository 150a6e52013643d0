//! The simple and the extended query protocol: prepared statements, and portals with their results.

use std::collections::HashMap;
use std::io::{BufRead, BufReader, Read, Seek, Write};
use std::path::Path;

use datafusion::sql::sqlparser::tokenizer::Token;
use pgwire::messages::Message;
use pgwire::messages::PgWireFrontendMessage as Request;
use pgwire::messages::data::{NoData, ParameterDescription, RowDescription};
use pgwire::messages::extendedquery::{
    Bind, BindComplete, CloseComplete, Parse, ParseComplete, PortalSuspended,
};
use pgwire::messages::response::{
    CommandComplete, EmptyQueryResponse, ReadyForQuery, TransactionStatus,
};
use tempfile::SpooledTempFile;
use tokio::sync::Notify;

use super::link::{Failure, LIMIT, Link, Result, UNSUPPORTED, VIOLATION};
use super::relay::Relay;
use super::rows::Wanted;
use super::settings::Settings;
use super::{parameters, types};
use crate::statement::find_into;
use crate::syntax::dialect;

/// Bytes of a result that are kept in memory, and bytes of output that are sent at once.
const BUFFER_BYTES: usize = 64 << 10;
/// What a session may keep.
const STATEMENTS_MAX: usize = 1000;
const STATEMENT_BYTES_MAX: usize = 8 << 20;
const PORTALS_MAX: usize = 16;

/// The name of a statement or a portal; `None` for the unnamed one.
type Name = Option<String>;

struct Prepared {
    sql: String,
    parameters: Vec<u32>,
    /// The types of the columns that the client has last received.
    columns: Option<Vec<u32>>,
}

/// What a statement does.
enum Action {
    Nothing,
    /// It changes the session: its words.
    Control(Vec<String>),
    /// It changes tables, keys or files: its text.
    Write(String),
    Query(String),
}

struct Portal {
    action: Action,
    formats: Vec<i16>,
    /// Its statement, if the client relies on an earlier description of that.
    statement: Option<Name>,
    result: Option<Rows>,
}

/// A result: its description, the types in that, and the messages of the rows that are not sent yet.
struct Rows {
    description: Vec<u8>,
    columns: Vec<u32>,
    rest: BufReader<SpooledTempFile>,
}

/// A client that has logged in.
pub struct Session<'a> {
    link: &'a mut Link,
    relay: Relay,
    settings: Settings,
    canceller: &'a Notify,
    /// For long results.
    directory: &'a Path,
    statements: HashMap<Name, Prepared>,
    portals: HashMap<Name, Portal>,
}

fn unknown(what: &str, name: &Name) -> Failure {
    Failure::new(
        "26000",
        format!(
            "there is no {what} '{}'",
            name.as_deref().unwrap_or_default()
        ),
    )
}

fn read_message(input: &mut impl Read) -> Result<Vec<u8>> {
    let mut head = [0; 5];
    input.read_exact(&mut head)?;
    let ([_, length @ ..], mut message) = (head, head.to_vec());
    input
        .take(u32::from_be_bytes(length).saturating_sub(4).into())
        .read_to_end(&mut message)?;
    Ok(message)
}

/// The statements in a text, without the comments around them. The last one has all from an invalid token on.
fn split(sql: &str) -> Vec<String> {
    let text = format!("{sql}\n;");
    let (mut all, mut start, mut end) = (Vec::new(), None, 0);
    for (token, bytes) in dialect::tokens(&text) {
        match token {
            Token::SemiColon => all.extend(start.take().map(|start| text[start..end].to_owned())),
            _ => start = start.or(Some(bytes.start)),
        }
        end = bytes.end;
    }
    all.extend(sql.get(start.unwrap_or(end)..).map(str::to_owned));
    all
}

impl<'a> Session<'a> {
    /// A session without statements.
    pub fn new(
        link: &'a mut Link,
        relay: Relay,
        settings: Settings,
        canceller: &'a Notify,
        directory: &'a Path,
    ) -> Session<'a> {
        Session {
            link,
            relay,
            settings,
            canceller,
            directory,
            statements: HashMap::new(),
            portals: HashMap::new(),
        }
    }

    /// Answers the client until it leaves.
    pub async fn run(mut self) -> Result<()> {
        let (mut is_ready, mut has_failed) = (true, false);
        loop {
            if is_ready {
                let status = match self.settings.is_in_transaction {
                    true => TransactionStatus::Transaction,
                    false => TransactionStatus::Idle,
                };
                self.portals.retain(|_, _| self.settings.is_in_transaction);
                self.link.put(ReadyForQuery::new(status))?;
                has_failed = false;
            }
            self.flush(is_ready || has_failed).await?;
            let request = self.relay.unless_closed(self.link.receive()).await?;
            is_ready = matches!(request, Request::Sync(_))
                || !has_failed && matches!(request, Request::Query(_));
            if matches!(request, Request::Terminate(_)) {
                return Ok(());
            }
            // After an error, messages are skipped until `Sync`.
            if !has_failed && let Err(failure) = self.answer(request).await {
                if failure.is_fatal {
                    return Err(failure);
                }
                self.link.put(failure.response())?;
                has_failed = true;
            }
        }
    }

    async fn flush(&mut self, is_awaited: bool) -> Result<()> {
        match is_awaited || self.link.output.len() > BUFFER_BYTES {
            true => self.relay.unless_closed(self.link.flush()).await,
            false => Ok(()),
        }
    }

    async fn answer(&mut self, request: Request) -> Result<()> {
        match request {
            Request::Query(query) => self.run_all(&query.query).await,
            Request::Parse(parse) => self.prepare(parse),
            Request::Bind(bind) => self.bind(bind),
            Request::Describe(it) if it.target_type == b'S' => {
                self.describe_statement(it.name).await
            }
            Request::Describe(it) => {
                let mut portal = self
                    .portals
                    .remove(&it.name)
                    .ok_or_else(|| unknown("portal", &it.name))?;
                self.describe(&mut portal, true).await?;
                self.portals.insert(it.name, portal);
                Ok(())
            }
            Request::Execute(it) => {
                let mut portal = self
                    .portals
                    .remove(&it.name)
                    .ok_or_else(|| unknown("portal", &it.name))?;
                self.execute(&mut portal, it.max_rows.into()).await?;
                self.portals.insert(it.name, portal);
                Ok(())
            }
            Request::Close(it) => {
                match it.target_type {
                    b'S' => drop(self.statements.remove(&it.name)),
                    _ => drop(self.portals.remove(&it.name)),
                }
                self.link.put(CloseComplete::new())
            }
            Request::Flush(_) => self.flush(true).await,
            Request::Sync(_) => Ok(()),
            _ => Err(Failure::new(VIOLATION, "only queries are expected").fatal()),
        }
    }

    async fn run_all(&mut self, text: &str) -> Result<()> {
        let all = split(text);
        if all.is_empty() {
            self.link.put(EmptyQueryResponse::new())?;
        }
        for sql in all {
            let mut portal = self.portal(sql, Vec::new(), None);
            if matches!(portal.action, Action::Query(_)) {
                self.describe(&mut portal, true).await?;
            }
            self.execute(&mut portal, 0).await?;
        }
        Ok(())
    }

    fn portal(&self, sql: String, formats: Vec<i16>, statement: Option<Name>) -> Portal {
        let word = |(token, _)| match token {
            Token::Word(word) if word.quote_style.is_some() => word.value,
            Token::SingleQuotedString(text) => text,
            other => other.to_string().to_lowercase(),
        };
        let words: Vec<_> = dialect::tokens(&sql).into_iter().map(word).collect();
        let action = match &words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
            _ if sql.is_empty() => Action::Nothing,
            [
                "set" | "begin" | "start" | "commit" | "end" | "rollback" | "abort" | "savepoint"
                | "release" | "deallocate" | "reset" | "discard",
                ..,
            ] => Action::Control(words),
            ["show", rest @ ..] => Action::Query(match self.settings.show(rest) {
                Some((name, value)) => {
                    format!("SELECT {} AS \"{name}\"", super::literals::quote(value))
                }
                None => sql,
            }),
            ["table", "list"] => Action::Query("SHOW TABLES".to_owned()),
            ["table", "add" | "drop", ..] => Action::Write(sql),
            [first, ..] if !matches!(*first, "explain" | "insert") && find_into(&sql).is_some() => {
                Action::Write(sql)
            }
            _ => Action::Query(sql),
        };
        Portal {
            action,
            formats,
            statement,
            result: None,
        }
    }

    fn prepare(&mut self, parse: Parse) -> Result<()> {
        self.statements.remove(&parse.name);
        let mut all = split(&parse.query);
        if all.len() > 1 {
            return Err(Failure::new(
                "42601",
                "a prepared statement cannot have several commands",
            ));
        }
        let size = |(name, it): (&Name, &Prepared)| {
            name.as_ref().map_or(0, String::len) + it.sql.len() + size_of_val(&it.parameters[..])
        };
        if self.statements.len() >= STATEMENTS_MAX
            || self.statements.iter().map(size).sum::<usize>() > STATEMENT_BYTES_MAX
        {
            return Err(Failure::new(
                LIMIT,
                format!(
                    "a session may have {STATEMENTS_MAX} prepared statements with {} MiB",
                    STATEMENT_BYTES_MAX >> 20
                ),
            ));
        }
        let (sql, mut parameters) = (all.pop().unwrap_or_default(), parse.type_oids);
        parameters.resize(parameters.len().max(parameters::count(&sql)), 0);
        self.statements.insert(
            parse.name,
            Prepared {
                sql,
                parameters,
                columns: None,
            },
        );
        self.link.put(ParseComplete::new())
    }

    fn bind(&mut self, bind: Bind) -> Result<()> {
        self.portals.remove(&bind.portal_name);
        if self.portals.len() >= PORTALS_MAX {
            return Err(Failure::new(
                LIMIT,
                format!("a session may have {PORTALS_MAX} open results"),
            ));
        }
        let name = bind.statement_name;
        let prepared = self
            .statements
            .get(&name)
            .ok_or_else(|| unknown("statement", &name))?;
        let sql = parameters::bind(
            &prepared.sql,
            &prepared.parameters,
            &bind.parameters,
            &bind.parameter_format_codes,
        )?;
        self.portals.insert(
            bind.portal_name,
            self.portal(sql, bind.result_column_format_codes, Some(name)),
        );
        self.link.put(BindComplete::new())
    }

    async fn describe_statement(&mut self, name: Name) -> Result<()> {
        let Prepared {
            sql, parameters, ..
        } = self
            .statements
            .get(&name)
            .ok_or_else(|| unknown("statement", &name))?;
        let sql = parameters::bind(sql, parameters, &vec![None; parameters.len()], &[])?;
        let known = parameters
            .iter()
            .map(|it| if *it == 0 { types::TEXT } else { *it });
        self.link.put(ParameterDescription::new(known.collect()))?;
        let mut portal = self.portal(sql, Vec::new(), Some(name));
        self.describe(&mut portal, false).await
    }

    /// Sends the columns of a result. With `needs_rows` the query runs now, because a late row may change a type.
    async fn describe(&mut self, portal: &mut Portal, needs_rows: bool) -> Result<()> {
        self.compute(portal, needs_rows).await?;
        let Some(rows) = &portal.result else {
            return self.link.put(NoData::new());
        };
        if let Some(prepared) = portal
            .statement
            .take()
            .and_then(|it| self.statements.get_mut(&it))
        {
            prepared.columns = Some(rows.columns.clone());
        }
        self.link.output.extend_from_slice(&rows.description);
        Ok(())
    }

    /// Gives the portal of a query its result.
    async fn compute(&mut self, portal: &mut Portal, needs_rows: bool) -> Result<()> {
        let (Action::Query(sql), None) = (&portal.action, &portal.result) else {
            return Ok(());
        };
        let mut file = tempfile::spooled_tempfile_in(BUFFER_BYTES, self.directory);
        let wanted = Wanted {
            needs_rows,
            formats: portal.formats.clone(),
            user: self.settings.user.clone(),
            dialect: None,
            zone: None,
            settings: self.settings.all(),
        };
        self.ask(&wanted.append_to(sql), &mut file).await?;
        file.rewind()?;
        let description = read_message(&mut file)?;
        let decoded = RowDescription::decode(&mut description[..].into(), &self.link.context)?;
        let columns = decoded
            .into_iter()
            .flat_map(|it| it.fields)
            .map(|it| it.type_id)
            .collect();
        portal.result = Some(Rows {
            description,
            columns,
            rest: BufReader::new(file),
        });
        Ok(())
    }

    async fn ask(&mut self, sql: &str, out: &mut impl Write) -> Result<()> {
        let command = ["SQL", sql];
        let reason = tokio::select! {
            reply = self.relay.call(&command, out) => return reply?.map_err(Failure::of_node),
            failure = self.link.closed() => return Err(failure),
            () = self.canceller.notified() => "the client has cancelled the query",
            () = tokio::time::sleep(self.settings.timeout()) => "the query took longer than statement_timeout",
        };
        self.relay.cancel().await?;
        Err(Failure::new("57014", reason))
    }

    /// `rows_max`: 0 for all.
    async fn execute(&mut self, portal: &mut Portal, rows_max: i64) -> Result<()> {
        self.compute(portal, true).await?;
        let Some(rows) = &mut portal.result else {
            return self
                .perform(std::mem::replace(&mut portal.action, Action::Nothing))
                .await;
        };
        let described = portal
            .statement
            .take()
            .and_then(|it| self.statements.get(&it)?.columns.as_ref());
        if described.is_some_and(|it| *it != rows.columns) {
            // With this code, JDBC prepares its statements again.
            return Err(Failure::new(
                "26000",
                "the types of the result have changed: prepare the statement again",
            ));
        }
        let mut count = 0;
        while !rows.rest.fill_buf()?.is_empty() {
            if count == rows_max && count > 0 {
                return self.link.put(PortalSuspended::new());
            }
            self.link
                .output
                .extend_from_slice(&read_message(&mut rows.rest)?);
            self.flush(false).await?;
            count += 1;
        }
        self.link
            .put(CommandComplete::new(format!("SELECT {count}")))
    }

    /// Runs a statement that has no rows.
    async fn perform(&mut self, action: Action) -> Result<()> {
        let tag = match action {
            Action::Nothing | Action::Query(_) => return self.link.put(EmptyQueryResponse::new()),
            Action::Control(words) => {
                match &words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
                    ["deallocate", .., name] => {
                        self.statements
                            .retain(|it, _| *name != "all" && it.as_deref() != Some(name));
                        if *name == "all" {
                            "DEALLOCATE ALL"
                        } else {
                            "DEALLOCATE"
                        }
                        .to_owned()
                    }
                    ["discard", "all"] => {
                        self.statements.clear();
                        self.settings.run(&["reset", "all"])?;
                        "DISCARD ALL".to_owned()
                    }
                    words => self.settings.run(words)?.to_owned(),
                }
            }
            Action::Write(_) if self.settings.is_in_transaction => {
                return Err(Failure::new(
                    UNSUPPORTED,
                    "INTO and TABLE cannot be rolled back: use autocommit",
                ));
            }
            Action::Write(sql) => {
                let mut reply = Vec::new();
                self.ask(
                    &Wanted {
                        needs_rows: true,
                        formats: Vec::new(),
                        user: self.settings.user.clone(),
                        dialect: None,
                        zone: None,
                        settings: self.settings.all(),
                    }
                    .append_to(&sql),
                    &mut reply,
                )
                .await?;
                String::from_utf8_lossy(&reply)
                    .parse::<u64>()
                    .map_or("TABLE".to_owned(), |it| format!("SELECT {it}"))
            }
        };
        self.link.put(CommandComplete::new(tag))
    }
}
