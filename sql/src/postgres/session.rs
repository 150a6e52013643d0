//! The simple and the extended query protocol: prepared statements, and portals with their results.

use std::collections::HashMap;
use std::io::Write;
use std::path::Path;

use pgwire::messages::PgWireFrontendMessage as Request;
use pgwire::messages::copy::{CopyData, CopyDone, CopyOutResponse};
use pgwire::messages::data::{NoData, ParameterDescription};
use pgwire::messages::extendedquery::{
    Bind, BindComplete, CloseComplete, Parse, ParseComplete, PortalSuspended,
};
use pgwire::messages::response::{
    CommandComplete, EmptyQueryResponse, ReadyForQuery, TransactionStatus,
};
use tokio::sync::Notify;

use super::action::{self, Action};
use super::copy::Export;
use super::cursors::{Declaration, Fetch};
use super::link::{Failure, LIMIT, Link, Result, SYNTAX, UNSUPPORTED, VIOLATION};
use super::parameters::{Binder, Parameter};
use super::places::{self, Place};
use super::relay::Relay;
use super::results::Rows;
use super::settings::Settings;
use super::wanted::Wanted;
use super::{arguments, types};
use crate::temporary::TemporaryFile;
use crate::{definitions, errors};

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
    /// The types of the parameters that the client has named, with 0 for the others.
    parameters: Vec<u32>,
    /// The types of the parameters and of the columns that the client has last received.
    described: Vec<u32>,
    columns: Option<Vec<(u32, i16)>>,
}

/// When a portal is closed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Lifetime {
    Transaction,
    /// At a rollback: `WITH HOLD` before the commit.
    Held,
    Session,
}

/// A statement with its parameters, or a cursor.
struct Portal {
    action: Action,
    parameters: Vec<Parameter>,
    formats: Vec<i16>,
    /// Its statement, if the client relies on an earlier description of that.
    statement: Option<Name>,
    result: Option<Rows>,
    lifetime: Lifetime,
    /// Whether it is a `BINARY` cursor.
    is_binary: bool,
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

fn unknown(code: &'static str, what: &str, name: &Name) -> Failure {
    let name = name.as_deref().unwrap_or_default();
    Failure::new(code, format!("there is no {what} '{name}'"))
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
                let status = match self.settings.is_in_transaction() {
                    true => TransactionStatus::Transaction,
                    false => TransactionStatus::Idle,
                };
                if !self.settings.is_in_transaction() {
                    self.close_portals(true);
                }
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
                let mut portal = self.take_portal(&it.name)?;
                self.describe(&mut portal, true).await?;
                self.portals.insert(it.name, portal);
                Ok(())
            }
            Request::Execute(it) => {
                let mut portal = self.take_portal(&it.name)?;
                self.execute(&mut portal, it.max_rows.into()).await?;
                self.portals.entry(it.name).or_insert(portal);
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
            // A client may send data before it receives the error of `COPY FROM`.
            Request::Sync(_)
            | Request::CopyData(_)
            | Request::CopyDone(_)
            | Request::CopyFail(_) => Ok(()),
            _ => Err(Failure::new(VIOLATION, "only queries are expected").fatal()),
        }
    }

    async fn run_all(&mut self, text: &str) -> Result<()> {
        let all = action::split(text);
        if all.is_empty() {
            self.link.put(EmptyQueryResponse::new())?;
        }
        for sql in all {
            let mut portal = self.portal(sql, Vec::new(), true)?;
            match &portal.action {
                Action::Query(_) => self.describe(&mut portal, true).await?,
                Action::Fetch(fetch) if fetch.returns_rows => {
                    let cursor = self.portals.get(&Some(fetch.name.clone()));
                    portal.formats = vec![cursor.is_some_and(|it| it.is_binary).into()];
                    self.describe(&mut portal, true).await?;
                }
                _ => {}
            }
            self.execute(&mut portal, 0).await?;
        }
        Ok(())
    }

    /// A portal whose result is text. Without `has_values`, it only describes a statement.
    fn portal(
        &self,
        mut sql: String,
        parameters: Vec<Parameter>,
        has_values: bool,
    ) -> Result<Portal> {
        if !parameters.is_empty() {
            let binder = Binder {
                zone: &self.settings.zone(),
                dialect: Default::default(),
                has_values,
            };
            let bound = binder.bind(&sql, &action::unplanned_places(&sql)?, &parameters, &[]);
            sql = bound.map_err(|it| Failure::of_node(errors::message(&it)))?;
        }
        Ok(Portal {
            action: Action::parse(sql)?,
            parameters,
            formats: Vec::new(),
            statement: None,
            result: None,
            lifetime: Lifetime::Transaction,
            is_binary: false,
        })
    }

    fn take_portal(&mut self, name: &Name) -> Result<Portal> {
        (self.portals.remove(name)).ok_or_else(|| unknown("34000", "cursor", name))
    }

    /// Fails if no further portal may have a name. The unnamed one is always possible: it runs `FETCH` and `CLOSE`.
    fn check_portals(&self) -> Result<()> {
        if self.portals.keys().flatten().count() < PORTALS_MAX {
            return Ok(());
        }
        let message = format!("a session may have {PORTALS_MAX} open results");
        Err(Failure::new(LIMIT, message))
    }

    /// Closes the portals that end with the transaction.
    fn close_portals(&mut self, is_commit: bool) {
        self.portals.retain(|_, it| {
            if is_commit && it.lifetime == Lifetime::Held {
                it.lifetime = Lifetime::Session;
            }
            it.lifetime == Lifetime::Session
        });
    }

    fn prepare(&mut self, parse: Parse) -> Result<()> {
        self.statements.remove(&parse.name);
        let mut all = action::split(&parse.query);
        if all.len() > 1 {
            return Err(Failure::new(
                SYNTAX,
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
        let count = places::find(&sql).iter().map(|it| it.index + 1).max();
        parameters.resize(parameters.len().max(count.unwrap_or(0)), 0);
        (parameters.iter_mut().filter(|it| **it == types::UNKNOWN)).for_each(|it| *it = 0);
        self.statements.insert(
            parse.name,
            Prepared {
                sql,
                parameters,
                described: Vec::new(),
                columns: None,
            },
        );
        self.link.put(ParseComplete::new())
    }

    fn prepared(&self, name: &Name) -> Result<&Prepared> {
        (self.statements.get(name)).ok_or_else(|| unknown("26000", "statement", name))
    }

    fn bind(&mut self, bind: Bind) -> Result<()> {
        self.portals.remove(&bind.portal_name);
        if bind.portal_name.is_some() {
            self.check_portals()?;
        }
        let prepared = self.prepared(&bind.statement_name)?;
        let parameters = arguments::decode(&bind, &prepared.parameters, &prepared.described)?;
        let portal = Portal {
            formats: bind.result_column_format_codes,
            statement: Some(bind.statement_name.clone()),
            ..self.portal(prepared.sql.clone(), parameters, true)?
        };
        self.portals.insert(bind.portal_name, portal);
        self.link.put(BindComplete::new())
    }

    async fn describe_statement(&mut self, name: Name) -> Result<()> {
        let prepared = self.prepared(&name)?;
        let null = |kind: &u32| Parameter {
            kind: *kind,
            text: None,
        };
        let mut portal = self.portal(
            prepared.sql.clone(),
            prepared.parameters.iter().map(null).collect(),
            false,
        )?;
        let known = prepared
            .parameters
            .iter()
            .map(|it| if *it == 0 { types::TEXT } else { *it });
        let mut kinds: Vec<_> = known.collect();
        let is_open = |it: &Place| portal.parameters[it.index].kind == 0;
        if portal
            .action
            .sql()
            .is_some_and(|it| places::find(it).iter().any(is_open))
        {
            let rows = self.query(&portal, false).await?;
            kinds
                .iter_mut()
                .zip(&rows.parameters)
                .zip(&portal.parameters)
                .filter(|it| it.1.kind == 0)
                .for_each(|((kind, it), _)| *kind = *it);
            portal.result = matches!(portal.action, Action::Query(_)).then_some(rows);
        }
        self.link.put(ParameterDescription::new(kinds.clone()))?;
        self.statements
            .entry(name.clone())
            .and_modify(|it| it.described = kinds);
        portal.statement = Some(name);
        self.describe(&mut portal, false).await
    }

    /// Sends the columns of a result. With `needs_rows` the query runs now, because a late row may change a type.
    async fn describe(&mut self, portal: &mut Portal, needs_rows: bool) -> Result<()> {
        self.compute(portal, needs_rows).await?;
        let rows = match &portal.action {
            Action::Fetch(fetch) if fetch.returns_rows => {
                self.open_cursor(fetch, needs_rows.then_some(&portal.formats[..]))
                    .await?;
                self.portals[&Some(fetch.name.clone())].result.as_ref()
            }
            _ => portal.result.as_ref(),
        };
        let Some(rows) = rows else {
            return self.link.put(NoData::new());
        };
        if let Some(prepared) = portal
            .statement
            .take()
            .and_then(|it| self.statements.get_mut(&it))
        {
            prepared.columns = Some(rows.types());
        }
        self.link.output.extend_from_slice(&rows.description);
        Ok(())
    }

    /// Gives the portal of a query its result.
    async fn compute(&mut self, portal: &mut Portal, needs_rows: bool) -> Result<()> {
        if let (Action::Query(_), None) = (&portal.action, &portal.result) {
            portal.result = Some(self.query(portal, needs_rows).await?);
        }
        Ok(())
    }

    /// Runs the query of a portal, and sends its notices.
    async fn query(&mut self, portal: &Portal, needs_rows: bool) -> Result<Rows> {
        let mut file = TemporaryFile::new(self.directory, BUFFER_BYTES);
        self.ask(portal, needs_rows, &mut file).await?;
        let rows = Rows::new(file, &self.link.context)?;
        if needs_rows && self.settings.shows("notice") {
            self.link.output.extend_from_slice(&rows.notices);
        }
        Ok(rows)
    }

    async fn ask(&mut self, portal: &Portal, needs_rows: bool, out: &mut impl Write) -> Result<()> {
        let wanted = Wanted {
            needs_rows,
            formats: portal.formats.clone(),
            parameters: portal.parameters.clone(),
            user: self.settings.user().to_owned(),
            dialect: self.settings.dialect(),
            zone: Some(self.settings.zone().to_string()),
            settings: self.settings.all(),
        };
        let command = [
            "SQL",
            &wanted.append_to(portal.action.sql().unwrap_or_default()),
        ];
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
            let performed = self.perform(portal).await;
            portal.action = Action::Nothing;
            return performed;
        };
        let described = portal
            .statement
            .take()
            .and_then(|it| self.statements.get(&it)?.columns.as_ref());
        if described.is_some_and(|it| *it != rows.types()) {
            return Err(Failure::of_changed_result());
        }
        let mut count = 0;
        while let Some(row) = rows.next()? {
            self.link.output.extend_from_slice(&row);
            self.flush(false).await?;
            count += 1;
            if count == rows_max && !rows.is_finished()? {
                return self.link.put(PortalSuspended::new());
            }
        }
        self.link
            .put(CommandComplete::new(format!("SELECT {count}")))
    }

    /// Runs a statement other than a query.
    async fn perform(&mut self, portal: &mut Portal) -> Result<()> {
        let tag = match &portal.action {
            Action::Nothing | Action::Query(_) => return self.link.put(EmptyQueryResponse::new()),
            Action::Control(words) => {
                let tag = self.control(&words.iter().map(String::as_str).collect::<Vec<_>>())?;
                self.settings.report(self.link)?;
                tag.to_owned()
            }
            Action::Write(_) if self.settings.is_in_transaction() => {
                let text = "INTO and definitions of tables cannot be rolled back: use autocommit";
                return Err(Failure::new(UNSUPPORTED, text));
            }
            Action::Write(_) if self.settings.is_read_only() => {
                let text = "the session is read-only: see default_transaction_read_only";
                return Err(Failure::new("25006", text));
            }
            Action::Write(sql) => {
                let mut reply = Vec::new();
                self.ask(portal, true, &mut reply).await?;
                let count = || format!("SELECT {}", String::from_utf8_lossy(&reply));
                definitions::tag(sql).map_or_else(count, str::to_owned)
            }
            Action::Copy(export) => {
                portal.formats = vec![export.is_binary().into()];
                let rows = self.query(portal, true).await?;
                self.copy(export, rows).await?
            }
            Action::Declare(declaration) => self.declare(declaration, portal).await?,
            Action::Fetch(fetch) => self.fetch(fetch, &portal.formats).await?,
        };
        self.link.put(CommandComplete::new(tag))
    }

    /// Runs a statement that changes only the session, and returns its tag.
    fn control(&mut self, words: &[&str]) -> Result<&'static str> {
        Ok(match words {
            ["deallocate", .., "all"] => {
                self.statements.clear();
                "DEALLOCATE ALL"
            }
            ["deallocate", .., name] => {
                self.statements.remove(&Some(name.to_string()));
                "DEALLOCATE"
            }
            ["close", "all"] => {
                self.portals.clear();
                "CLOSE CURSOR ALL"
            }
            ["close", name] => self
                .take_portal(&Some(name.to_string()))
                .map(|_| "CLOSE CURSOR")?,
            ["discard", "all"] => {
                self.statements.clear();
                self.portals.clear();
                self.settings
                    .run(&["reset", "all"])
                    .map(|_| "DISCARD ALL")?
            }
            // A session has none of these.
            ["discard", "plans" | "sequences" | "temp" | "temporary"] => "DISCARD",
            ["unlisten", _] => "UNLISTEN",
            _ => {
                let was_in_transaction = self.settings.is_in_transaction();
                let tag = self.settings.run(words)?;
                if was_in_transaction && !self.settings.is_in_transaction() {
                    self.close_portals(tag == "COMMIT");
                }
                tag
            }
        })
    }

    /// Sends a result as the data of `COPY`, a row in each message.
    async fn copy(&mut self, export: &Export, mut rows: Rows) -> Result<String> {
        let (format, width) = (export.is_binary(), rows.columns.len());
        let forced_quotes = export.forced_quotes(&rows.columns)?;
        self.link.put(CopyOutResponse::new(
            format.into(),
            width as i16,
            vec![format.into(); width],
        ))?;
        let mut data = export.head(&rows.columns);
        // ADBC and rust-postgres expect the binary header in the message of the first row.
        if !export.is_binary() && !data.is_empty() {
            self.link
                .put(CopyData::new(std::mem::take(&mut data).into()))?;
        }
        while let Some(row) = rows.next()? {
            export.put_row(&row, &forced_quotes, &mut data);
            self.link
                .put(CopyData::new(std::mem::take(&mut data).into()))?;
            self.flush(false).await?;
        }
        data.extend_from_slice(export.tail());
        if !data.is_empty() {
            self.link.put(CopyData::new(data.into()))?;
        }
        self.link.put(CopyDone::new())?;
        Ok(format!("COPY {}", rows.position()))
    }

    async fn declare(&mut self, declaration: &Declaration, portal: &Portal) -> Result<String> {
        let name = Some(declaration.name.clone());
        if !declaration.is_held && !self.settings.is_in_transaction() {
            return Err(Failure::new(
                "25P01",
                "a cursor needs a transaction, or WITH HOLD",
            ));
        }
        if self.portals.contains_key(&name) {
            let message = format!("the cursor '{}' already exists", declaration.name);
            return Err(Failure::new("42P03", message));
        }
        self.check_portals()?;
        let mut cursor = Portal {
            action: Action::Query(declaration.sql.clone()),
            parameters: portal.parameters.clone(),
            // psycopg already names the format in which it will fetch.
            formats: vec![(declaration.is_binary || portal.formats == [1]).into()],
            statement: None,
            result: None,
            lifetime: match (declaration.is_held, self.settings.is_in_transaction()) {
                (false, _) => Lifetime::Transaction,
                (true, true) => Lifetime::Held,
                (true, false) => Lifetime::Session,
            },
            is_binary: declaration.is_binary,
        };
        self.compute(&mut cursor, true).await?;
        self.portals.insert(name, cursor);
        Ok("DECLARE CURSOR".to_owned())
    }

    /// Gives a cursor its result. If that has other `formats` than these, and no row was read, the query runs again.
    async fn open_cursor(&mut self, fetch: &Fetch, formats: Option<&[i16]>) -> Result<()> {
        let name = Some(fetch.name.clone());
        let mut cursor = self.take_portal(&name)?;
        let (width, position) =
            (cursor.result.as_ref()).map_or((1, 0), |it| (it.columns.len(), it.position()));
        let differs = |new: &&[i16]| {
            (0..width).any(|at| types::is_binary(new, at) != types::is_binary(&cursor.formats, at))
        };
        if let Some(formats) = formats.filter(differs) {
            if position > 0 {
                self.portals.insert(name, cursor);
                let text = "a cursor cannot change between text and binary after it has moved";
                return Err(Failure::new(UNSUPPORTED, text));
            }
            (cursor.formats, cursor.result) = (formats.to_vec(), None);
        }
        self.compute(&mut cursor, true).await?;
        self.portals.insert(name, cursor);
        Ok(())
    }

    async fn fetch(&mut self, fetch: &Fetch, formats: &[i16]) -> Result<String> {
        self.open_cursor(fetch, fetch.returns_rows.then_some(formats))
            .await?;
        let name = Some(fetch.name.clone());
        let mut cursor = self.take_portal(&name)?;
        let rows = cursor
            .result
            .as_mut()
            .ok_or_else(|| unknown("34000", "cursor", &name))?;
        let route = fetch.route(rows.position(), rows.count()?);
        let count = route.rows.end - route.rows.start;
        for step in 0..if fetch.returns_rows { count } else { 0 } {
            rows.seek(match route.is_backward {
                true => route.rows.end - 1 - step,
                false => route.rows.start + step,
            })?;
            self.link
                .output
                .extend_from_slice(&rows.next()?.unwrap_or_default());
            self.flush(false).await?;
        }
        rows.seek(route.end)?;
        self.portals.insert(name, cursor);
        Ok(format!(
            "{} {count}",
            if fetch.returns_rows { "FETCH" } else { "MOVE" }
        ))
    }
}
