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

/// Returns 1 if the user may read a hash. Unlike an attempt, this logs no denial. ARGV: key.
pub(super) const MAY_READ: &str = "return redis.acl_check_cmd('HGETALL', ARGV[1])";

/// Adds tasks to a running job if it has exactly `ARGV[2]` tasks. KEYS: tasks, job, inputs. ARGV: id, first number,
/// seconds to keep, inputs.
pub(super) const SUBMIT: &str = r"
if redis.call('HGET', KEYS[2], 'state') ~= 'running' then return 0 end
if tonumber(redis.call('HGET', KEYS[2], 'tasks')) == tonumber(ARGV[2]) then
  for i = 4, #ARGV do
    local entry = redis.call('XADD', KEYS[1], '*', 'job', ARGV[1], 'task', ARGV[2] + i - 4)
    redis.call('HSET', KEYS[3], entry, ARGV[i])
  end
  redis.call('HINCRBY', KEYS[2], 'tasks', #ARGV - 3)
  redis.call('EXPIRE', KEYS[2], ARGV[3])
  redis.call('EXPIRE', KEYS[3], ARGV[3])
end
return 1";

/// Returns for an entry the failures of its task, its input or nil, and whether the job has its inputs in the entries;
/// nil if the job is not running. KEYS: job, inputs. ARGV: entry, task.
pub(super) const LOAD: &str = r"
local job = redis.call('HMGET', KEYS[1], 'state', 'failures:' .. ARGV[2], 'separate_inputs')
if job[1] ~= 'running' then return false end
return {tonumber(job[2]) or 0, redis.call('HGET', KEYS[2], ARGV[1]), job[3] and 0 or 1}";

/// Stores the result of a task unless it has one, and gives the next task to a consumer, unless that is empty. Returns
/// 2 if it was the last task of the job, 1 if not, 0 if nothing was stored, and the reply to XREADGROUP. KEYS: tasks,
/// job, results, inputs. ARGV: entry, task, output, prefix of the parts, number of parts, seconds to keep, consumer.
pub(super) const FINISH: &str = r"
local state = 0
local job = redis.call('HMGET', KEYS[2], 'tasks', 'planned', 'state')
if redis.call('XACK', KEYS[1], 'workers', ARGV[1]) == 1 then
  redis.call('XDEL', KEYS[1], ARGV[1])
  if job[3] == 'running' then
    redis.call('HDEL', KEYS[4], ARGV[1])
    redis.call('XADD', KEYS[3], '*', 'task', ARGV[2], 'output', ARGV[3], 'prefix', ARGV[4], 'parts', ARGV[5])
    local done = redis.call('HINCRBY', KEYS[2], 'done', 1)
    if done == 1 or done % 100 == 0 or done == tonumber(job[1]) then
      for i = 2, 4 do redis.call('EXPIRE', KEYS[i], ARGV[6]) end
    end
    state = job[2] and done == tonumber(job[1]) and 2 or 1
  end
end
if ARGV[7] == '' then return {state} end
return {state, redis.call('XREADGROUP', 'GROUP', 'workers', ARGV[7], 'COUNT', 1, 'STREAMS', KEYS[1], '>')}";

/// Reports a failure of the worker that has the task: it is repeated after 1, 2 and 4 s, then set aside. KEYS: tasks,
/// job, results, inputs, log. ARGV: entry, consumer, task, maximum number of attempts, reason, messages, seconds to
/// keep, silence in ms.
pub(super) const FAIL: &str = r"
local entry, task, reason, kept = ARGV[1], ARGV[3], ARGV[5], ARGV[7]
local pending = redis.call('XPENDING', KEYS[1], 'workers', entry, entry, 1)[1]
if not pending or pending[2] ~= ARGV[2] then return 0 end
if redis.call('HGET', KEYS[2], 'state') ~= 'running' then
  redis.call('XACK', KEYS[1], 'workers', entry)
  redis.call('XDEL', KEYS[1], entry)
  return 0
end
redis.call('XADD', KEYS[5], 'MAXLEN', '~', 10000, '*', 'task', task, 'reason', reason, 'messages', ARGV[6])
redis.call('EXPIRE', KEYS[5], kept)
local failures = redis.call('HINCRBY', KEYS[2], 'failures:' .. task, 1)
if failures < tonumber(ARGV[4]) then
  local idle = ARGV[8] - 1000 * 2 ^ (failures - 1)
  redis.call('XCLAIM', KEYS[1], 'workers', 'retry', 0, entry, 'IDLE', idle, 'RETRYCOUNT', 0, 'JUSTID')
  return 1
end
redis.call('XACK', KEYS[1], 'workers', entry)
if redis.call('HEXISTS', KEYS[4], entry) == 1 then redis.call('XDEL', KEYS[1], entry) end
local result = redis.call('XADD', KEYS[3], '*', 'task', task, 'reason', reason)
redis.call('HSET', KEYS[2], 'aside:' .. task, entry .. ' ' .. result)
redis.call('HINCRBY', KEYS[2], 'failed', 1)
for i = 2, 4 do redis.call('EXPIRE', KEYS[i], kept) end
return 1";

/// Gives an entry without a sign of life to a consumer. Returns the entry, its previous consumer and its delivery count
/// so far. KEYS: tasks. ARGV: consumer, silence in ms.
pub(super) const TAKE_OVER: &str = r"
local pending = redis.call('XPENDING', KEYS[1], 'workers', 'IDLE', ARGV[2], '-', '+', 1)[1]
if not pending then return false end
local entry, previous, count = pending[1], pending[2], pending[4]
local found = redis.call('XRANGE', KEYS[1], entry, entry)[1]
if not found then
  redis.call('XACK', KEYS[1], 'workers', entry)
  return false
end
redis.call('XCLAIM', KEYS[1], 'workers', ARGV[1], 0, entry, 'RETRYCOUNT', count + 1, 'JUSTID')
return {found, previous, count}";

/// Resets the idle time of tasks that their consumers still have, unless their job was cancelled. Returns the entries
/// of all others. A damaged job does not keep the other leases from being renewed. KEYS: tasks, and the job of each
/// task. ARGV: the consumer and the entry of each task.
pub(super) const RENEW: &str = r"
local lost = {}
for i = 2, #KEYS do
  local consumer, entry = ARGV[2 * i - 3], ARGV[2 * i - 2]
  local pending = redis.call('XPENDING', KEYS[1], 'workers', entry, entry, 1)[1]
  if pending and pending[2] == consumer and redis.pcall('HGET', KEYS[i], 'state') ~= 'cancelled' then
    redis.call('XCLAIM', KEYS[1], 'workers', consumer, 0, entry, 'JUSTID')
  else
    lost[#lost + 1] = entry
  end
end
return lost";

/// Removes an entry that is no task. KEYS: tasks. ARGV: entry.
pub(super) const REMOVE_ENTRY: &str = r"
redis.call('XACK', KEYS[1], 'workers', ARGV[1])
return redis.call('XDEL', KEYS[1], ARGV[1])";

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
for _, entry in ipairs(redis.call('XRANGE', KEYS[1], ARGV[2], '+', 'COUNT', 100)) do
  last = entry[1]
  for i = 1, #entry[2], 2 do
    if entry[2][i] == 'job' and entry[2][i + 1] == ARGV[1] then
      redis.call('XACK', KEYS[1], 'workers', last)
      redis.call('XDEL', KEYS[1], last)
    end
  end
end
return last";

/// Starts the tasks again that were set aside. Returns their number. KEYS: tasks, job, results, inputs. ARGV: id.
pub(super) const RETRY: &str = r"
if redis.call('HGET', KEYS[2], 'state') ~= 'running' then return -1 end
local count = 0
local fields = redis.call('HGETALL', KEYS[2])
for i = 1, #fields, 2 do
  local task = string.match(fields[i], '^aside:(.*)')
  if task then
    local id, result = string.match(fields[i + 1], '(.*) (.*)')
    local input = redis.call('HGET', KEYS[4], id)
    if input then
      redis.call('HSET', KEYS[4], redis.call('XADD', KEYS[1], '*', 'job', ARGV[1], 'task', task), input)
      redis.call('HDEL', KEYS[4], id)
    else
      -- A job of 0.14.0 has its inputs in the entries.
      redis.call('XADD', KEYS[1], '*', unpack(redis.call('XRANGE', KEYS[1], id, id)[1][2]))
      redis.call('XDEL', KEYS[1], id)
    end
    redis.call('XDEL', KEYS[3], result)
    redis.call('HDEL', KEYS[2], fields[i], 'failures:' .. task)
    redis.call('HINCRBY', KEYS[2], 'failed', -1)
    count = count + 1
  end
end
return count";
