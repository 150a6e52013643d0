//! The scripts that change tasks and jobs. Each is atomic, and can be repeated if its outcome is unknown. See
//! [`queue`](super::queue) for the keys.

/// The words of an `EVAL` command.
pub(super) fn eval_words<'a>(
    script: &'a str,
    key_count: &'a str,
    keys: &[&'a str],
    args: &[&'a [u8]],
) -> Vec<&'a [u8]> {
    let mut words = vec![b"EVAL", script.as_bytes(), key_count.as_bytes()];
    words.extend(keys.iter().map(|key| key.as_bytes()));
    words.extend(args);
    words
}

/// Adds tasks to a running job if it has exactly `ARGV[2]` tasks. KEYS: tasks, job. ARGV: id, first number, inputs.
pub(super) const SUBMIT: &str = r"
if redis.call('HGET', KEYS[2], 'state') ~= 'running' then return 0 end
if tonumber(redis.call('HGET', KEYS[2], 'tasks')) == tonumber(ARGV[2]) then
  for i = 3, #ARGV do
    redis.call('XADD', KEYS[1], '*', 'job', ARGV[1], 'task', ARGV[2] + i - 3, 'input', ARGV[i])
  end
  redis.call('HINCRBY', KEYS[2], 'tasks', #ARGV - 2)
end
return 1";

/// Stores the result of a task unless it has one, and gives the next task to a consumer, unless that is empty. Returns
/// 2 if it was the last task of the job, 1 if not, 0 if there was a result, and the reply to XREADGROUP. KEYS: tasks,
/// job, results. ARGV: entry, task, output, prefix of the parts, number of parts, seconds to keep, consumer.
pub(super) const FINISH: &str = r"
local state = 0
if redis.call('XACK', KEYS[1], 'workers', ARGV[1]) == 1 then
  redis.call('XDEL', KEYS[1], ARGV[1])
  redis.call('XADD', KEYS[3], '*', 'task', ARGV[2], 'output', ARGV[3], 'prefix', ARGV[4], 'parts', ARGV[5])
  local done = redis.call('HINCRBY', KEYS[2], 'done', 1)
  local job = redis.call('HMGET', KEYS[2], 'tasks', 'planned')
  if done == 1 or done % 100 == 0 or done == tonumber(job[1]) then
    redis.call('EXPIRE', KEYS[2], ARGV[6])
    redis.call('EXPIRE', KEYS[3], ARGV[6])
  end
  state = job[2] and done == tonumber(job[1]) and 2 or 1
end
if ARGV[7] == '' then return {state} end
return {state, redis.call('XREADGROUP', 'GROUP', 'workers', ARGV[7], 'COUNT', 1, 'STREAMS', KEYS[1], '>')}";

/// Functions for scripts that set tasks aside. `KEYS[1]` is the stream of tasks.
pub(super) const COMMON: &str = r"
local tag = string.match(KEYS[1], '{.*}')
local function key(kind, job) return 'marline:' .. kind .. ':' .. tag .. ':' .. job end
local function record(job, task, reason, messages, kept)
  redis.call('XADD', key('log', job), 'MAXLEN', '~', 10000, '*', 'task', task, 'reason', reason, 'messages', messages)
  redis.call('EXPIRE', key('log', job), kept)
end
local function set_aside(entry, job, task, reason, kept)
  redis.call('XACK', KEYS[1], 'workers', entry)
  local result = redis.call('XADD', key('results', job), '*', 'task', task, 'reason', reason)
  redis.call('HSET', key('job', job), 'aside:' .. task, entry .. ' ' .. result)
  redis.call('HINCRBY', key('job', job), 'failed', 1)
  redis.call('EXPIRE', key('results', job), kept)
  redis.call('EXPIRE', key('job', job), kept)
end
";

/// Reports a failure of the worker that has the task: it is repeated after 1, 2 and 4 s, then set aside. ARGV: entry,
/// consumer, job, task, maximum number of attempts, reason, messages, seconds to keep, silence in ms.
pub(super) const FAIL: &str = r"
local pending = redis.call('XPENDING', KEYS[1], 'workers', ARGV[1], ARGV[1], 1)[1]
if not pending or pending[2] ~= ARGV[2] then return 0 end
record(ARGV[3], ARGV[4], ARGV[6], ARGV[7], ARGV[8])
local failures = redis.call('HINCRBY', key('job', ARGV[3]), 'failures:' .. ARGV[4], 1)
if failures < tonumber(ARGV[5]) then
  local idle = ARGV[9] - 1000 * 2 ^ (failures - 1)
  redis.call('XCLAIM', KEYS[1], 'workers', 'retry', 0, ARGV[1], 'IDLE', idle, 'RETRYCOUNT', 0, 'JUSTID')
else
  set_aside(ARGV[1], ARGV[3], ARGV[4], ARGV[6], ARGV[8])
end
return 1";

/// Gives a task without a sign of life to a consumer. Returns the entry, its previous consumer and the number of the
/// attempt. ARGV: consumer, silence in ms, seconds to keep.
pub(super) const TAKE_OVER: &str = r"
local pending = redis.call('XPENDING', KEYS[1], 'workers', 'IDLE', ARGV[2], '-', '+', 1)[1]
if not pending then return false end
local entry, owner, count = pending[1], pending[2], pending[4]
local found = redis.call('XRANGE', KEYS[1], entry, entry)[1]
if not found then
  redis.call('XACK', KEYS[1], 'workers', entry)
  return false
end
local fields = {}
for i = 1, #found[2], 2 do fields[found[2][i]] = found[2][i + 1] end
if count >= 3 then
  local reason = count .. ' workers ended or were unreachable while they ran it, the last one: ' .. owner
  record(fields.job, fields.task, reason, '', ARGV[3])
  set_aside(entry, fields.job, fields.task, reason, ARGV[3])
  return false
end
redis.call('XCLAIM', KEYS[1], 'workers', ARGV[1], 0, entry, 'RETRYCOUNT', count + 1, 'JUSTID')
local failures = redis.call('HGET', key('job', fields.job), 'failures:' .. fields.task) or 0
return {found, owner, failures + count + 1}";

/// Resets the idle time of tasks that their consumers still have. Returns the entries of all others. ARGV: pairs of
/// consumer and entry.
pub(super) const RENEW: &str = r"
local lost = {}
for i = 1, #ARGV, 2 do
  local pending = redis.call('XPENDING', KEYS[1], 'workers', ARGV[i + 1], ARGV[i + 1], 1)[1]
  if pending and pending[2] == ARGV[i] then
    redis.call('XCLAIM', KEYS[1], 'workers', ARGV[i], 0, ARGV[i + 1], 'JUSTID')
  else
    lost[#lost + 1] = ARGV[i + 1]
  end
end
return lost";

/// Removes a consumer, which must not have a task: that would be lost. KEYS: tasks. ARGV: consumer.
pub(super) const LEAVE: &str = r"
if not redis.call('XPENDING', KEYS[1], 'workers', '-', '+', 1, ARGV[1])[1] then
  redis.call('XGROUP', 'DELCONSUMER', KEYS[1], 'workers', ARGV[1])
end
return 1";

/// Removes the tasks of a job from a part of the stream. Returns the id after which to continue, or nil at the end.
/// KEYS: tasks. ARGV: job, start.
pub(super) const REMOVE: &str = r"
local last = false
for _, entry in ipairs(redis.call('XRANGE', KEYS[1], ARGV[2], '+', 'COUNT', 20)) do
  last = entry[1]
  for i = 1, #entry[2], 2 do
    if entry[2][i] == 'job' and entry[2][i + 1] == ARGV[1] then
      redis.call('XACK', KEYS[1], 'workers', last)
      redis.call('XDEL', KEYS[1], last)
    end
  end
end
return last";

/// Starts the tasks again that were set aside. Returns their number. KEYS: tasks, job, results.
pub(super) const RETRY: &str = r"
if redis.call('HGET', KEYS[2], 'state') ~= 'running' then return -1 end
local count = 0
local fields = redis.call('HGETALL', KEYS[2])
for i = 1, #fields, 2 do
  local task = string.match(fields[i], '^aside:(.*)')
  if task then
    local id, result = string.match(fields[i + 1], '(.*) (.*)')
    local entry = redis.call('XRANGE', KEYS[1], id, id)[1]
    redis.call('XADD', KEYS[1], '*', unpack(entry[2]))
    redis.call('XDEL', KEYS[1], id)
    redis.call('XDEL', KEYS[3], result)
    redis.call('HDEL', KEYS[2], fields[i], 'failures:' .. task)
    redis.call('HINCRBY', KEYS[2], 'failed', -1)
    count = count + 1
  end
end
return count";
