//! Appends lines to a stream, each exactly once.
//!
//! The position of the source is stored in the cluster together with the lines, by one script that compares the stored
//! position first: a batch that is sent twice, by this process or another one, is appended once.

use super::Failure;
use super::lines::first_lines;
use super::retry::{RetryingClient, companion};
use crate::text::BYTE_ORDER_MARK;
use crate::wire::decode::Value;

/// Appends a batch if the stored position is the one before it. Returns the stored position.
const APPEND: &str = "
local stored = redis.call('GET', KEYS[2]) or ''
if stored ~= ARGV[1] then return stored end
for i = 6, #ARGV do
  if ARGV[5] == '' then redis.call('XADD', KEYS[1], '*', 'line', ARGV[i])
  else redis.call('XADD', KEYS[1], '*', 'line', ARGV[i], 'from', ARGV[5]) end
end
if ARGV[4] ~= '' then redis.call('XTRIM', KEYS[1], 'MAXLEN', ARGV[4]) end
if ARGV[3] == '' then redis.call('SET', KEYS[2], ARGV[2])
else redis.call('SET', KEYS[2], ARGV[2], 'EX', ARGV[3]) end
return ARGV[2]";
/// How long the position of a source that cannot be read again is kept after its last line.
const LIFETIME_S: &str = "604800";

/// How the entries of a stream are written.
#[derive(Debug, Clone)]
pub(super) struct Target {
    /// The key of the stream.
    pub(super) stream: String,
    /// Maximum number of entries; older ones are deleted.
    pub(super) length_max: Option<u64>,
    /// Value of the field `from` of each entry.
    pub(super) from: Option<String>,
}

/// Appends the lines of one source to a stream.
#[derive(Debug)]
pub(super) struct Appender {
    client: RetryingClient,
    target: Target,
    position_key: String,
    /// The stored position; empty if there is none.
    position: String,
    /// How long the position is kept, in seconds; empty: for ever.
    lifetime: &'static str,
}

impl Appender {
    /// For a source that can be read again after a restart. `source` is its name; the stored position is
    /// [`Appender::position`].
    pub(super) fn resume(
        mut client: RetryingClient,
        target: Target,
        source: &str,
    ) -> Result<Appender, Failure> {
        let position_key = companion("feed", &target.stream, source).map_err(Failure::usage)?;
        let position = stored(&client.call(&["GET", &position_key])?)?;
        Ok(Appender {
            client,
            target,
            position_key,
            position,
            lifetime: "",
        })
    }

    /// For a source that can be read once.
    pub(super) fn begin(client: RetryingClient, target: Target) -> Result<Appender, Failure> {
        let run = format!("{:016x}", fastrand::u64(..));
        Ok(Appender {
            position_key: companion("feed", &target.stream, &run).map_err(Failure::usage)?,
            client,
            target,
            position: String::new(),
            lifetime: LIFETIME_S,
        })
    }

    /// The stored position; empty if there is none.
    pub(super) fn position(&self) -> &str {
        &self.position
    }

    /// Appends `lines`, each of which ends in LF or CRLF, and stores the `position` after them. Returns false if the
    /// stored position has changed: another process has read the same source. [`Appender::position`] is then the new
    /// one, and nothing was appended.
    pub(super) fn append(&mut self, lines: &[u8], position: &str) -> Result<bool, Failure> {
        let length_max = self
            .target
            .length_max
            .map_or(String::new(), |max| max.to_string());
        let from = self.target.from.as_deref().unwrap_or_default();
        let options = [&self.position, position, self.lifetime, &length_max, from];
        let mut args: Vec<&[u8]> = options.iter().map(|text| text.as_bytes()).collect();
        let mut begin = 0;
        for end in memchr::memchr_iter(b'\n', lines) {
            let line = &lines[begin..end];
            let line = line.strip_prefix(BYTE_ORDER_MARK).unwrap_or(line);
            args.push(line.strip_suffix(b"\r").unwrap_or(line));
            begin = end + 1;
        }
        let keys = [self.target.stream.as_str(), &self.position_key];
        self.position = stored(&self.client.eval(APPEND, &keys, &args)?)?;
        Ok(self.position == position)
    }

    /// Appends `lines` of a source that can be read once.
    pub(super) fn append_next(&mut self, mut lines: &[u8]) -> Result<(), Failure> {
        while !lines.is_empty() {
            let (batch, rest) = lines.split_at(first_lines(lines));
            let number = self.position.parse().unwrap_or(0_u64) + 1;
            if self.append(batch, &number.to_string())? {
                lines = rest;
            } else if !self.position.is_empty() {
                let key = &self.position_key;
                return Err(Failure::error(format!("the key {key} was changed")));
            }
            // Otherwise the position has expired or was deleted, with all lines before this batch.
        }
        Ok(())
    }

    /// Deletes the position of a source that is complete.
    pub(super) fn finish(mut self) -> Result<(), Failure> {
        let delete = ["DEL", &self.position_key];
        self.client.call(&delete)?;
        Ok(())
    }
}

fn stored(reply: &Value) -> Result<String, Failure> {
    match reply {
        Value::Nil => Ok(String::new()),
        value => match value.text() {
            Some(text) => Ok(text.to_owned()),
            None => Err(Failure::error(format!("unexpected reply: {value:.80?}"))),
        },
    }
}
