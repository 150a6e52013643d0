-- The environment of scripts and functions, as in Redis 7: a protected table of globals, the library `redis`, and
-- errors that name the line. `native` are functions in Rust. Returns what compiles and runs scripts, and then what
-- loads libraries and runs their functions.

local native = ...
local error, type, tostring, select, next, rawset, rawget = error, type, tostring, select, next, rawset, rawget
local pcall, xpcall, setmetatable, getmetatable, setfenv = pcall, xpcall, setmetatable, getmetatable, setfenv
local pairs, ipairs, loadstring, byte, concat, rep = pairs, ipairs, loadstring, string.byte, table.concat, string.rep
local resume, collectgarbage, unpack, tonumber = coroutine.resume, collectgarbage, unpack, tonumber
local insert, remove = table.insert, table.remove
local find, match, gmatch, gsub, dry_run = string.find, string.match, string.gmatch, string.gsub, native.dry_run
-- Longest string that string.rep makes: a loop in C cannot be interrupted.
local REPEATED_BYTES_MAX = 64 * 1024 * 1024
-- No array that fits into the memory of scripts has a larger index. With larger ones, `unpack` overflows its count of
-- results (CVE-2025-46817), and `table.insert` shifts absent elements for minutes.
local INDEX_MAX = 2 ^ 24

-- By protected table: its contents.
local protected = setmetatable({}, { __mode = "k" })

local function reject()
  error("Attempt to modify a readonly table", 2)
end

-- A table with these contents that cannot be changed.
local function protect(contents)
  local proxy = setmetatable({}, { __index = contents, __newindex = reject, __metatable = false })
  protected[proxy] = contents
  return proxy
end

-- A script that must stop cannot catch the error that stops it.
local function unless_stopped(...)
  if native.is_stopped() then error("stopped", 0) end
  return ...
end

-- An error of a function that is wrapped here names the line of the script.
local function relocated(reason)
  local text = type(reason) == "string" and match(reason, "^prelude:%d+(: .*)")
  return text and (native.place() or "user_script") .. text or reason
end

-- An error table, or an error of a native function, becomes its text when it is caught.
local function caught(ok, reason, ...)
  if not ok then
    reason = native.text(reason) or type(reason) == "table" and rawget(reason, "err") or relocated(reason)
  end
  return unless_stopped(ok, reason, ...)
end

local globals = {
  assert = assert, bit = protect(native.bit), cjson = protect(native.cjson),
  cmsgpack = protect(native.cmsgpack), struct = protect(native.struct), error = error, ipairs = ipairs,
  math = math, rawequal = rawequal, select = select, string = string, table = table,
  tonumber = tonumber, tostring = tostring, type = type, _VERSION = _VERSION,
}
local absent = {
  __index = function(_, name)
    error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
  end,
}
local environment = setmetatable({}, {
  __index = setmetatable(globals, absent),
  __newindex = reject,
  __metatable = false,
})
protected[environment] = globals
globals._G = environment
getmetatable("").__metatable = false

function globals.pcall(...) return caught(pcall(...)) end

-- The handler of the error that stops a script would run without a count of its instructions.
function globals.xpcall(f, handler)
  return unless_stopped(xpcall(f, function(reason)
    if native.is_stopped() then return true end
    local text, is_reply = native.text(reason)
    return handler(is_reply and { err = text } or text or relocated(reason))
  end))
end

local function check_index(index, reason)
  index = tonumber(index) or 0
  if not (-INDEX_MAX < index and index < INDEX_MAX) then error(reason) end
end

function globals.unpack(t, first, last)
  if first then check_index(first, "too many results to unpack") end
  if last or type(t) == "table" and #t >= INDEX_MAX then check_index(last or #t, "too many results to unpack") end
  return unpack(t, first, last)
end

function globals.next(t, key) return next(protected[t] or t, key) end

function globals.rawget(t, ...) return rawget(protected[t] or t, ...) end

function globals.pairs(t)
  local contents = protected[t]
  if not contents then return pairs(t) end
  return function(_, key) return next(contents, key) end, t, nil
end

function globals.getmetatable(value) return getmetatable(value) or nil end

function globals.setmetatable(t, metatable)
  if protected[t] then reject() end
  return setmetatable(t, metatable)
end

function globals.rawset(t, key, value)
  if protected[t] then error({ err = "ERR Attempt to modify a readonly table" }) end
  return rawset(t, key, value)
end

function globals.collectgarbage(option)
  return option == "count" and collectgarbage("count") or 0
end

function globals.gcinfo() return collectgarbage("count") end

function globals.loadstring(text, name)
  -- Bytecode could do anything.
  if byte(text, 1) == 27 then return nil, "attempt to load a binary chunk" end
  local chunk, reason = loadstring(text, name)
  if not chunk then return nil, reason end
  return setfenv(chunk, environment)
end

function globals.load(read, name)
  local parts = {}
  for part in read do
    if part == "" then break end
    parts[#parts + 1] = part
  end
  return globals.loadstring(concat(parts), name)
end

function string.rep(text, count)
  if type(text) == "number" then text = tostring(text) end
  if #text * count > REPEATED_BYTES_MAX then error("resulting string too large", 2) end
  return #text == 0 and "" or rep(text, count)
end
string.dump = nil

function string.find(...) dry_run("find", ...) return find(...) end
function string.match(...) dry_run("match", ...) return match(...) end
function string.gmatch(...) dry_run("gmatch", ...) return gmatch(...) end
function string.gsub(...) dry_run("gsub", ...) return gsub(...) end
string.gfind = string.gmatch

local function check_shift(t, position)
  check_index(position, "position out of bounds")
  check_index(type(t) == "table" and #t, "position out of bounds")
end

-- It ignores metatables. Otherwise a script could leave a value for later ones in a protected table.
function table.insert(...)
  if protected[(...)] then reject() end
  if select("#", ...) == 3 then check_shift(...) end
  insert(...)
end

function table.remove(t, position)
  if position then check_shift(t, position) end
  return remove(t, position)
end

math.random, math.randomseed = native.random, native.seed

-- An error of a native function becomes a table or a text, as for the handler of xpcall.
local function resumed(ok, ...)
  if ok then return unless_stopped(ok, ...) end
  local text, is_reply = native.text((...))
  return unless_stopped(ok, is_reply and { err = text } or text or (...))
end

function coroutine.resume(...) return resumed(resume(...)) end
globals.coroutine, globals.os = protect(coroutine), protect({ clock = os.clock })
globals.math, globals.string, globals.table = protect(math), protect(string), protect(table)

local redis = native.redis

local function protected_reply(ok, reply)
  if not ok then reply = { err = native.text(reply) or tostring(reply) } end
  return unless_stopped(reply)
end

function redis.pcall(...) return protected_reply(pcall(redis.call, ...)) end

function redis.error_reply(text)
  if type(text) ~= "string" then return { err = "ERR wrong number or type of arguments" } end
  if byte(text, 1) == 45 then text = text:sub(2) end
  if not text:find(" ", 1, true) then text = "ERR " .. text end
  return { err = text }
end

function redis.status_reply(text)
  if type(text) ~= "string" then return { err = "ERR wrong number or type of arguments" } end
  return { ok = text }
end

-- One log has all effects of a script. In Redis, set_repl only keeps writes out of the stream of commands: snapshots
-- and full resynchronizations have them, so no script can rely on their absence.
function redis.replicate_commands() return true end
function redis.set_repl(...)
  if select("#", ...) ~= 1 then error({ err = "ERR redis.set_repl() requires one argument." }) end
  local flags = tonumber((...)) or 0
  if flags <= -1 or flags >= 4 then
    error({ err = "ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE." })
  end
end
function redis.breakpoint() return false end
function redis.debug() end
redis.REPL_ALL, redis.REPL_AOF, redis.REPL_SLAVE, redis.REPL_REPLICA, redis.REPL_NONE = 3, 1, 2, 2, 0
redis.LOG_DEBUG, redis.LOG_VERBOSE, redis.LOG_NOTICE, redis.LOG_WARNING = 0, 1, 2, 3
globals.redis = protect(redis)
globals.server = globals.redis

local function handler(reason)
  local text, is_reply = native.text(reason)
  if type(reason) == "table" then
    text = rawget(reason, "err")
  elseif not is_reply then
    text = "ERR " .. (text or tostring(relocated(reason)))
  end
  return { err = text, place = native.place() }
end

-- Compiles a script. Returns nil and the reason if it is invalid.
local function compile(text)
  -- After a blank, the text is never taken for bytecode.
  local chunk, reason = loadstring(" " .. text, "@user_script")
  return chunk and setfenv(chunk, environment), reason
end

-- Runs a compiled script. Returns whether it has ended without an error, and its result or the error.
local function run(script, keys, arguments)
  globals.KEYS, globals.ARGV = keys, arguments
  return xpcall(script, handler)
end

-- The globals of libraries. While one is loaded, it can only register its functions.
local of_libraries = { __index = globals, __newindex = reject, __metatable = false }
local library_environment = setmetatable({}, of_libraries)
protected[library_environment] = globals
local registered

local function fail(reason) error({ err = "ERR " .. reason }) end

local function is_string(value) return type(value) == "string" or type(value) == "number" end

-- The bits of the flags in a table.
local function read_flags(flags)
  if type(flags) ~= "table" then
    fail("flags argument to redis.register_function must be a table representing function flags")
  end
  local bits = {}
  for _, name in ipairs(flags) do
    local bit = is_string(name) and native.flag(tostring(name))
    if not bit then fail("unknown flag given") end
    bits[bit] = true
  end
  local sum = 0
  for bit in next, bits do sum = sum + bit end
  return sum
end

local function read_fields(fields)
  if type(fields) ~= "table" then
    fail("calling redis.register_function with a single argument is only applicable to Lua table (representing "
      .. "named arguments).")
  end
  local name, callback, description, flags
  for key, value in next, fields do
    if not is_string(key) then fail("named argument key given to redis.register_function is not a string") end
    key = tostring(key):lower()
    if key == "function_name" then
      if not is_string(value) then
        fail("function_name argument given to redis.register_function must be a string")
      end
      name = tostring(value)
    elseif key == "description" then
      if not is_string(value) then
        fail("description argument given to redis.register_function must be a string")
      end
      description = tostring(value)
    elseif key == "callback" then
      if type(value) ~= "function" then
        fail("callback argument given to redis.register_function must be a function")
      end
      callback = value
    elseif key == "flags" then
      flags = read_flags(value)
    else
      fail("unknown argument given to redis.register_function")
    end
  end
  if not name then fail("redis.register_function must get a function name argument") end
  if not callback then fail("redis.register_function must get a callback argument") end
  return name, callback, description, flags
end

local function register(...)
  local count, name, callback, description, flags = select("#", ...), ...
  if count < 1 or count > 2 then fail("wrong number of arguments to redis.register_function") end
  if count == 1 then
    name, callback, description, flags = read_fields(name)
  elseif not is_string(name) then
    fail("first argument to redis.register_function must be a string")
  elseif type(callback) ~= "function" then
    fail("second argument to redis.register_function must be a function")
  end
  name = tostring(name)
  if not name:find("^[%w_]+$") then fail(native.BAD_NAME) end
  for _, known in ipairs(registered) do
    if known.name == name then fail("Function already exists in the library") end
  end
  registered[#registered + 1] = { name = name, callback = callback, description = description, flags = flags or 0 }
end

local while_loading = setmetatable({
  redis = protect(setmetatable({
    register_function = register, log = redis.log, REDIS_VERSION = redis.REDIS_VERSION, SERVER_NAME = redis.SERVER_NAME,
    REDIS_VERSION_NUM = redis.REDIS_VERSION_NUM, LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
  }, absent)),
}, absent)
while_loading.server = while_loading.redis

-- Runs the code of a library. Returns its functions, or nil and the reason why it is invalid.
local function load_library(text)
  local chunk, reason = loadstring(text, "@user_function")
  if not chunk then return nil, "Error compiling function: " .. reason end
  registered = { chunk = chunk }
  -- Only scripts have them.
  redis.replicate_commands, redis.breakpoint, redis.debug = nil, nil, nil
  of_libraries.__index = while_loading
  local ok, failure = xpcall(setfenv(chunk, library_environment), handler)
  of_libraries.__index = globals
  if not ok then return nil, "Error registering functions: " .. tostring(failure.err or failure) end
  return registered
end

-- Runs a function. Returns whether it has ended without an error, and its result or the error.
local function run_function(callback, keys, arguments)
  -- Loading may have been stopped.
  of_libraries.__index = globals
  return xpcall(function() return callback(keys, arguments) end, handler)
end

return compile, run, load_library, run_function
