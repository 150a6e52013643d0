//! `INTO key:`, which stores each row as a hash: the first column is the name after the prefix, the others are fields.
//!
//! The rows wait in a temporary file until all of them are checked, so a query that fails stores nothing.

use std::collections::HashSet;
use std::io::{self, BufReader, Write};

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::Schema;
use datafusion::common::{Result, exec_datafusion_err, exec_err, plan_err, resources_err};
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use tokio::sync::mpsc::Sender;

use crate::engine::Engine;
use crate::output::{self, Step};
use crate::temporary::{BLOCK_BYTES, TemporaryFile};

/// Keys that are checked or written at a time.
const KEYS_AT_ONCE: usize = 500;

/// The MD5 sum of a key, which bounds the memory for long ones.
type Digest = [u8; 16];
/// A key, and the values of its fields.
type Row = (String, Vec<String>);
type Command = Vec<Vec<u8>>;

/// The rows of a result that becomes hashes.
pub struct Hashes<'q> {
    prefix: &'q str,
    /// The names of the columns.
    names: Vec<String>,
    steps: &'q Sender<Step>,
    /// JSON arrays of up to [`KEYS_AT_ONCE`] rows.
    file: TemporaryFile,
    file_bytes_max: u64,
    keys: HashSet<Digest>,
    /// The memory of `keys`.
    memory: MemoryReservation,
}

impl<'q> Hashes<'q> {
    /// No rows yet. The commands are sent to `steps`, which runs none after one has failed.
    ///
    /// # Errors
    /// The result has no column for a field.
    pub fn new(
        engine: &Engine,
        prefix: &'q str,
        schema: &Schema,
        steps: &'q Sender<Step>,
    ) -> Result<Hashes<'q>> {
        let names: Vec<String> = schema.fields().iter().map(|it| it.name().clone()).collect();
        if names.len() < 2 {
            return plan_err!(
                "INTO key:{prefix} needs two columns: the name of the key, and a field"
            );
        }
        Ok(Hashes {
            prefix,
            names,
            steps,
            file: TemporaryFile::new(&engine.config.directory, BLOCK_BYTES),
            file_bytes_max: engine.config.disk_bytes(),
            keys: HashSet::new(),
            memory: MemoryConsumer::new("INTO key:").register(&engine.runtime.memory_pool),
        })
    }

    /// Checks rows, and keeps them.
    ///
    /// # Errors
    /// A key has no name or occurs twice, or the rows exceed the memory or the disk space of the engine.
    pub async fn add(&mut self, batch: &RecordBatch) -> Result<()> {
        let rows = self.rows(batch)?;
        self.memory
            .try_resize(self.keys.capacity() * size_of::<Digest>())?;
        for rows in rows.chunks(KEYS_AT_ONCE) {
            let json = serde_json::to_vec(rows).map_err(io::Error::from)?;
            self.file.write_all(&json)?;
            // HLEN fails for a value of another type, which DEL would destroy.
            let checks = rows.iter().map(|(key, _)| command(&["HLEN", key]));
            self.send(checks.collect()).await?;
        }
        if self.file.size() > self.file_bytes_max {
            let limit = self.file_bytes_max >> 20;
            return resources_err!("the rows of INTO key: exceed {limit} MiB on the disk");
        }
        Ok(())
    }

    fn rows(&mut self, batch: &RecordBatch) -> Result<Vec<Row>> {
        let columns = output::formatters(batch)?;
        let is_null = output::nulls(batch);
        let text = |column: usize, row| {
            (!is_null(column, row)).then(|| columns[column].value(row).to_string())
        };
        let (prefix, first) = (self.prefix, &self.names[0]);
        let mut rows = Vec::new();
        for row in 0..batch.num_rows() {
            let Some(name) = text(0, row) else {
                return exec_err!(
                    "INTO key:{prefix}: {first} is NULL in a row, so its key has no name"
                );
            };
            if !self.keys.insert(md5::compute(&name).0) {
                return exec_err!(
                    "INTO key:{prefix}: {first} is '{name}' in several rows, so no key was stored: make the first \
                     column unique, or combine these rows with GROUP BY or DISTINCT ON"
                );
            }
            let values = (1..columns.len()).map(|column| text(column, row).unwrap_or_default());
            rows.push((format!("{prefix}{name}"), values.collect()));
        }
        Ok(rows)
    }

    /// Replaces the hashes, and returns their number.
    ///
    /// # Errors
    /// The temporary file cannot be read, or the client has left.
    pub async fn store(self) -> Result<usize> {
        // If the user may not run MULTI, the DEL after it must not run by itself.
        self.send(vec![command(&["MULTI"]), command(&["EXEC"])])
            .await?;
        let file = BufReader::with_capacity(BLOCK_BYTES, self.file.clone());
        for rows in serde_json::Deserializer::from_reader(file).into_iter::<Vec<Row>>() {
            let rows = rows.map_err(io::Error::from)?;
            self.send(self.transaction(&rows)).await?;
        }
        Ok(self.keys.len())
    }

    /// The commands that replace some hashes. A transaction for each one would take several times as long.
    fn transaction(&self, rows: &[Row]) -> Vec<Command> {
        let mut commands = vec![command(&["MULTI"])];
        for (key, values) in rows {
            let mut set = command(&["HSET", key]);
            for (name, value) in self.names[1..].iter().zip(values) {
                set.extend(command(&[name, value]));
            }
            commands.extend([command(&["DEL", key]), set]);
        }
        commands.push(command(&["EXEC"]));
        commands
    }

    async fn send(&self, commands: Vec<Command>) -> Result<()> {
        let sent = self.steps.send(Step::Commands(commands)).await;
        sent.map_err(|_| exec_datafusion_err!("the client has left"))
    }
}

fn command(words: &[&str]) -> Command {
    words.iter().map(|it| it.as_bytes().to_vec()).collect()
}
