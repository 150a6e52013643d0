//! Windows of a stream: a program is started for each period of time, and its result is stored exactly once.
//!
//! An entry belongs to the window of its id. A window can be taken when it has ended; windows without entries are left
//! out. The state of the windows is a hash beside the stream:
//!
//! ```text
//! marline:windows:{STREAM}:NAME
//!   size       length of a window in ms
//!   position   id of an entry: it and all entries before it are processed
//!   START      of a later window, by its start in ms: "AFTER UNTIL WORKER"
//!                AFTER   id of an entry: it and those before it in the window are processed
//!                UNTIL   when the lease of the worker ends, in ms since the Unix epoch
//!                WORKER  which has the lease; empty if the window is processed
//! ```
//!
//! A worker renews its lease while the program runs. When the program has succeeded, one script checks the lease,
//! stores the output and records the last entry that the program has received. So a window that two workers have
//! processed has one result. The group NAME of the stream has the same position: `XINFO GROUPS` shows how far it is
//! behind.
//!
//! An entry that is added to a window after the program has run is not lost: the program is started again for the new
//! entries of the window.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use super::Failure;
use super::entries::entries;
use super::lines::{Splitter, print_lines};
use super::program::{Input, Outcome};
use super::retry::{RetryingClient, companion};
use super::stream_worker::{Pause, StreamWorker};
use crate::client::error::{Cause, Error};
use crate::wire::decode::Value;

/// A lease ends after this time without a renewal, in ms.
const LEASE_MS: &str = "10000";
const RENEW_INTERVAL: Duration = Duration::from_secs(2);
/// How often a worker without a window asks for one.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum output of a window. A node executes no other command while it stores the output.
const OUTPUT_BYTES_MAX: usize = 64 << 20;
const OUTPUT_LINES_MAX: u64 = 200_000;
/// Entries that are read at once, unless they are large.
const ENTRIES: &str = "1000";

/// What the scripts have in common. KEYS: state, stream. ARGV: group, worker. `advance` moves the position over
/// processed windows, and removes their state.
const COMMON: &str = "
local state, stream, group, me = KEYS[1], KEYS[2], ARGV[1], ARGV[2]
local time = redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)
local size = tonumber(redis.call('HGET', state, 'size') or 0)
local function text(ms) return string.format('%.0f', ms) end
local function find(after)
  local entry = redis.call('XRANGE', stream, '(' .. after, '+', 'COUNT', 1)[1]
  if not entry then return nil end
  local ms = tonumber(string.match(entry[1], '%d+'))
  return entry[1], ms - ms % size
end
local function lease(start)
  local found = redis.call('HGET', state, text(start))
  if found then return string.match(found, '(%S+) (%d+) (.*)') end
end
local function advance()
  local before = redis.call('HGET', state, 'position')
  local position = before
  while position do
    local id, start = find(position)
    if not id then break end
    local done, _, worker = lease(start)
    if worker ~= '' or done == position then break end
    position = done
  end
  if position == before then return position end
  redis.call('HSET', state, 'position', position)
  redis.pcall('XGROUP', 'SETID', stream, group, position)
  for _, field in ipairs(redis.call('HKEYS', state)) do
    local start = tonumber(field)
    if start and start <= tonumber(string.match(position, '%d+')) then
      local _, lease_end, worker = lease(start)
      if worker == '' or tonumber(lease_end) <= now then redis.call('HDEL', state, field) end
    end
  end
  return position
end
";

/// Gives the first free window to a worker. Returns its start, the last processed entry before it, and its last entry;
/// or the time in ms until a window ends; or nil. At most 1,000 windows are processed before an earlier one is. ARGV:
/// size in ms, lease in ms.
const TAKE: &str = "
if size == 0 then
  size = tonumber(ARGV[3])
  redis.call('HSET', state, 'size', ARGV[3], 'position', '0-0')
  redis.pcall('XGROUP', 'CREATE', stream, group, '0', 'MKSTREAM')
elseif size ~= tonumber(ARGV[3]) then
  return redis.error_reply('ERR the windows of ' .. group .. ' have ' .. size / 1000 .. ' s: use another name')
end
local after = advance()
for _ = 1, 1000 do
  local id, start = find(after)
  if not id then return false end
  if start + size > now then return start + size - now end
  local done, lease_end, worker = lease(start)
  if worker == '' and done ~= after then
    after = done
  elseif not done or worker == '' or worker == me or tonumber(lease_end) <= now then
    local last = redis.call('XREVRANGE', stream, text(start + size - 1), '(' .. (done or after), 'COUNT', 1)[1]
    if not last then return false end
    redis.call('HSET', state, text(start), (done or after) .. ' ' .. text(now + ARGV[4]) .. ' ' .. me)
    return {text(start), done or after, last[1]}
  else
    after = text(start + size - 1) .. '-18446744073709551615'
  end
end
return false";

/// Renews a lease. Returns 0 if the worker does not have it any more. ARGV: start, lease in ms.
const RENEW: &str = "
local done, _, worker = lease(ARGV[3])
if worker ~= me then return 0 end
redis.call('HSET', state, ARGV[3], done .. ' ' .. text(now + ARGV[4]) .. ' ' .. me)
return 1";

/// Stores the output of a window, if the worker has its lease. Returns whether it has. Its second key is the stream for
/// the output: the other one may be too long to be [borrowed](crate::loan). ARGV: start, last entry, start in seconds,
/// lines.
const FINISH: &str = "
local _, _, worker = lease(ARGV[3])
if worker ~= me then return 0 end
for i = 6, #ARGV do redis.call('XADD', stream, '*', 'window', ARGV[5], 'line', ARGV[i]) end
redis.call('HSET', state, ARGV[3], ARGV[4] .. ' 0 ')
return 1";

/// A window with a lease. If another worker takes it over, `start_ms` and `after` are the same.
#[derive(Debug, Clone)]
struct Window {
    /// Its start, since the Unix epoch.
    start_ms: u64,
    /// The last processed entry before those of the window.
    after: String,
    /// Its last entry.
    last: String,
}

/// What a worker can do next.
enum Next {
    Process(Window),
    Wait(Duration),
}

/// A slot of a worker: it processes one window at a time.
pub(super) struct Slot<'w> {
    worker: &'w StreamWorker,
    /// Its name in the cluster.
    consumer: String,
    size_ms: String,
    /// The key of the state of the windows.
    state: String,
}

impl<'w> Slot<'w> {
    /// A slot for windows of `size`.
    pub(super) fn new(
        worker: &'w StreamWorker,
        consumer: String,
        size: Duration,
    ) -> Result<Slot<'w>, Failure> {
        let state = companion("windows", &worker.stream, &worker.name).map_err(Failure::usage)?;
        Ok(Slot {
            worker,
            consumer,
            size_ms: size.as_millis().to_string(),
            state,
        })
    }

    /// Processes windows until the worker is stopped.
    pub(super) fn run(&self) -> Result<(), Failure> {
        let mut client = self.worker.client();
        while !self.worker.is_stopping() {
            match self.take(&mut client)? {
                Next::Process(window) => self.process(&window, &mut client)?,
                Next::Wait(time) => thread::sleep(time.min(POLL_INTERVAL)),
            }
        }
        Ok(())
    }

    fn eval(
        &self,
        script: &str,
        args: &[&[u8]],
        client: &mut RetryingClient,
    ) -> Result<Value, Error> {
        let into = self.worker.into.as_ref().filter(|_| script == FINISH);
        let keys: [&str; 2] = [&self.state, into.unwrap_or(&self.worker.stream)];
        let names = [self.worker.name.as_bytes(), self.consumer.as_bytes()];
        client.eval(
            &format!("{COMMON}{script}"),
            &keys,
            &[&names, args].concat(),
        )
    }

    fn take(&self, client: &mut RetryingClient) -> Result<Next, Error> {
        let args = [self.size_ms.as_bytes(), LEASE_MS.as_bytes()];
        let words = match self.eval(TAKE, &args, client)? {
            Value::Int(ms) => return Ok(Next::Wait(Duration::from_millis(ms.unsigned_abs()))),
            Value::Array(words) => words,
            _ => return Ok(Next::Wait(POLL_INTERVAL)),
        };
        let word = |at: usize| {
            let text = words.get(at).and_then(Value::text);
            text.unwrap_or_default().to_owned()
        };
        Ok(Next::Process(Window {
            start_ms: word(0).parse().unwrap_or_default(),
            after: word(1),
            last: word(2),
        }))
    }

    /// Runs the program until it succeeds, and stores its output. Returns early if the lease was lost or the worker is
    /// stopped.
    fn process(&self, window: &Window, client: &mut RetryingClient) -> Result<(), Failure> {
        let (is_lost, is_done) = (Arc::default(), Arc::default());
        thread::scope(|scope| {
            let keeper = scope.spawn(|| self.keep_lease(window, &is_lost, &is_done));
            let result = self.run_program(window, &is_lost, client);
            is_done.store(true, Ordering::Relaxed);
            keeper.thread().unpark();
            result
        })
    }

    /// Renews the lease until `is_done` is set. Sets `is_lost` if another worker has it.
    fn keep_lease(&self, window: &Window, is_lost: &AtomicBool, is_done: &Arc<AtomicBool>) {
        let mut client = RetryingClient::new(&self.worker.config, is_done);
        let start = window.start_ms.to_string();
        loop {
            thread::park_timeout(RENEW_INTERVAL);
            if is_done.load(Ordering::Relaxed) {
                return;
            }
            let args = [start.as_bytes(), LEASE_MS.as_bytes()];
            if let Ok(Value::Int(0)) = self.eval(RENEW, &args, &mut client) {
                is_lost.store(true, Ordering::Relaxed);
                return;
            }
        }
    }

    fn run_program(
        &self,
        window: &Window,
        is_lost: &Arc<AtomicBool>,
        client: &mut RetryingClient,
    ) -> Result<(), Failure> {
        let seconds = window.start_ms / 1000;
        let environment = [
            ("MARLINE_STREAM", self.worker.stream.clone()),
            ("MARLINE_WINDOW", seconds.to_string()),
            ("MARLINE_TASK", window.after.clone()),
        ];
        let mut pause = Pause::default();
        while !is_lost.load(Ordering::Relaxed) {
            let mut reader = RetryingClient::new(&self.worker.config, is_lost);
            let (key, range) = (self.worker.stream.clone(), window.clone());
            let input = move |stdin: &mut Input| write_entries(&key, &range, &mut reader, stdin);
            let (mut output, mut splitter) = (Vec::new(), Splitter::default());
            let collect = |bytes: &[u8]| {
                let lines = splitter
                    .push(bytes)
                    .map_err(|error| format!("output: {error}"))?;
                output.extend(lines.unwrap_or_default());
                match output.len() > OUTPUT_BYTES_MAX || splitter.count > OUTPUT_LINES_MAX {
                    true => Err(format!(
                        "the output has more than {} MiB or {OUTPUT_LINES_MAX} lines",
                        OUTPUT_BYTES_MAX >> 20
                    )),
                    false => Ok(()),
                }
            };
            let finished = self
                .worker
                .program
                .run(&environment, input, collect, is_lost);
            output.extend(splitter.finish().unwrap_or_default());
            let reason = match finished.outcome {
                Outcome::Success => return self.finish(window, &output, client),
                Outcome::Failed(reason) => reason,
                Outcome::Stopped => break,
            };
            log::warn!("window {seconds}: {reason}; the program is started again");
            if !pause.wait(|| self.worker.is_stopping() || is_lost.load(Ordering::Relaxed)) {
                return Ok(());
            }
        }
        log::warn!("window {seconds}: another worker has taken it over");
        Ok(())
    }

    fn finish(
        &self,
        window: &Window,
        output: &[u8],
        client: &mut RetryingClient,
    ) -> Result<(), Failure> {
        let (start, seconds) = (window.start_ms.to_string(), window.start_ms / 1000);
        let seconds = seconds.to_string();
        let mut args = vec![start.as_bytes(), window.last.as_bytes(), seconds.as_bytes()];
        if self.worker.into.is_some() {
            let lines = output.split(|byte| *byte == b'\n');
            args.extend(lines.take(memchr::memchr_iter(b'\n', output).count()));
        } else {
            print_lines(output)?;
        }
        self.eval(FINISH, &args, client)?;
        self.eval("advance()", &[], client)?;
        Ok(())
    }
}

/// Writes the entries of a window to its program.
fn write_entries(
    key: &str,
    window: &Window,
    client: &mut RetryingClient,
    stdin: &mut Input,
) -> io::Result<()> {
    let (mut after, mut count) = (window.after.clone(), ENTRIES);
    while after != window.last {
        let start = format!("({after}");
        let words = ["XRANGE", key, &start, &window.last, "COUNT", count];
        let found = match client.call(&words) {
            Err(Error::NotApplied {
                cause: Cause::ReplyTooLong(_),
                ..
            }) if count != "1" => {
                count = "1";
                continue;
            }
            found => entries(found.map_err(io::Error::other)?),
        };
        // The others were deleted meanwhile.
        let Some(last) = found.last() else {
            break;
        };
        after.clone_from(&last.id);
        let lines: Vec<u8> = found.into_iter().flat_map(|entry| entry.line).collect();
        stdin.write_all(&lines)?;
        count = ENTRIES;
    }
    Ok(())
}
