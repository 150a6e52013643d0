//! The proof that a script or function uses only its declared keys, compared with the keys that it does use.

use marline::command::spec::{Group, Keys};
use marline::command::{resolve, table};
use marline::features::loans::confinement;
use marline::script::commands::Commands;
use marline::script::flow::rule::Declared;
use marline::script::library::Libraries;
use marline::script::{Program, Scripts};
use marline::wire::reply::{Reply, ReplyFormat};
use marline::wire::request::{Args, OwnedArgs};

use crate::settings;

/// Generated scripts, and as many libraries.
const PROGRAMS: usize = 1500;

/// The keys and arguments of successive calls. The last call lacks a key.
const CALLS: [[&str; 2]; 3] = [
    ["a1 a2 a3", "0 get other"],
    ["b1 b2 b3", "1 get other"],
    ["c1 c2", "1 get other"],
];

/// Records whether a command uses another key than the declared ones.
struct Recorder<'k> {
    declared: Args<'k>,
    has_left: bool,
    checks: u32,
}

impl Commands for Recorder<'_> {
    fn execute(&mut self, args: Args<'_>, reply: &mut Reply<'_>) -> bool {
        self.has_left |= leaves(args, self.declared);
        reply.bulk(b"value");
        true
    }

    fn is_overdue(&mut self) -> bool {
        self.checks += 1;
        self.checks > 10
    }

    fn is_allowed(&self, _: Args<'_>) -> Option<bool> {
        Some(true)
    }
}

fn leaves(args: Args<'_>, declared: Args<'_>) -> bool {
    resolve::command(args).is_some_and(|spec| {
        let mut keys = spec.keys.positions(args).map(|at| args.at(at));
        spec.reads_other_keys(args) || keys.any(|key| declared.iter().all(|it| it != key))
    })
}

/// Whether one of [`CALLS`] uses an undeclared key.
fn does_leave(scripts: &Scripts, program: &Program) -> bool {
    let run = |call: &[&str; 2]| {
        let [keys, arguments] =
            call.map(|it| it.split(' ').map(str::as_bytes).collect::<OwnedArgs>());
        let mut recorder = Recorder {
            declared: keys.args(),
            has_left: false,
            checks: 0,
        };
        let (mut out, args) = (Vec::new(), [keys.args(), arguments.args()]);
        let mut reply = Reply::new(&mut out, ReplyFormat::Resp2);
        // A script that is stopped has used its keys all the same.
        let _ = scripts.run(program, args, &mut recorder, &mut reply);
        recorder.has_left
    };
    CALLS.iter().any(run)
}

fn is_proved(scripts: &Scripts, program: &Program) -> bool {
    scripts.is_confined(program, confinement::is_confined)
}

fn script(scripts: &mut Scripts, text: &str) -> Program {
    let hash = scripts.add(text.as_bytes(), true);
    Program::Script(hash.unwrap_or_else(|error| panic!("{text}: {error}")))
}

/// Replaces all libraries by one, and returns its function `f`.
fn library(scripts: &mut Scripts, text: &str) -> Program {
    let (mut libraries, code) = (Libraries::new(), format!("#!lua name=test\n{text}"));
    let name = scripts.functions.add(&mut libraries, code.as_bytes(), true);
    name.unwrap_or_else(|error| panic!("{text}: {error}"));
    scripts.functions.replace(libraries);
    Program::Function("f".to_owned())
}

#[test]
fn scripts_that_pass_on_their_declared_keys_are_proved() {
    let mut scripts = Scripts::default();
    for text in [
        "return 1",
        "local key, ms = KEYS[1], ARGV[1] if redis.call('INCR', key) == 1 then redis.call('PEXPIRE', key, ms) end",
        "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call(\"del\",KEYS[1]) end",
        "#!lua\nlocal key = KEYS[1] -- the key\nredis.call('hset', key, unpack(ARGV)) return redis.status_reply('key')",
        "for i = 1, #KEYS do server.pcall('set', KEYS[i], redis.call('time')[1] .. '\\', KEYS') end --[=[ _G ]=]",
        "for _, name in ipairs(KEYS) do redis.call('set', name, ARGV[1], 'nx') end return #KEYS",
        "for at, held in pairs(redis.call('mget', unpack(KEYS))) do redis.call('set', KEYS[at], 1) end",
        "local key = KEYS[1] local function at(n) return redis.call('lindex', key, n) end return {at(0), at(1), key}",
        "local function ttl(key, ...) return redis.call('pexpire', key, ...) end ttl(KEYS[1], 1) ttl(KEYS[2], 2, 'gt')",
        "local call, key = redis.call, KEYS[1] call('set', key, 'the ' .. key .. key:upper(), tostring(key))",
        "local push = ARGV[1] == '1' and 'lpush' or 'rpush' redis.call(push, ARGV[2] and KEYS[1] or KEYS[2], 1)",
        "local key if ARGV[1] then key = KEYS[1] else key = KEYS[2] end redis.call('get', key) key = 'done' return key",
        "local some = {} for i = 2, #KEYS do table.insert(some, KEYS[i]) end redis.call('del', unpack(some))",
        "local first = table.remove(KEYS, 1) redis.call('sunionstore', first, unpack(KEYS)) return KEYS",
        "local ok, reply = pcall(redis.call, 'incr', assert(KEYS[1], 'no key')) return type(KEYS) .. table.concat(KEYS)",
        "xpcall(function() redis.call('rename', KEYS[1], KEYS[2]) end, function(e) redis.log(1, e) end)",
        "local jobs = {} function jobs.add(key) redis.call('xadd', key, '*', 'a', 1) end jobs.add(KEYS[1])",
        "local function down(key, n) if n > 0 then redis.call('lpop', key) return down(key, n - 1) end end down(KEYS[1], 3)",
        "redis.call('mset', KEYS[1], 1, KEYS[2], 2) redis.call('zunionstore', KEYS[1], 2, KEYS[1], KEYS[2])",
        "redis.call('xgroup', 'create', KEYS[1], 'g', 0) redis.call('publish', ARGV[1], cjson.encode({key = KEYS[1]}))",
        "if redis.replicate_commands then redis.replicate_commands() end redis.call('get', KEYS[1])",
    ] {
        let program = script(&mut scripts, text);
        assert!(is_proved(&scripts, &program), "{text}");
        assert!(!does_leave(&scripts, &program), "{text}");
    }
}

#[test]
fn no_script_that_reaches_another_key_is_proved() {
    let mut scripts = Scripts::default();
    for text in [
        "redis.call('get', 'k')",
        "redis.call('get', 'get')",
        "redis.call('get', KEYS[1] .. ':x')",
        "redis.call('get', tostring(KEYS[3]))",
        "redis.call(ARGV[2], ARGV[3])",
        "redis.call('del', KEYS[1], unpack(ARGV))",
        "redis.call('mset', KEYS[1], unpack(ARGV))",
        "redis.call('rename', KEYS[1], ARGV[1])",
        "redis.call('sort', KEYS[1], 'by', '*')",
        "redis.call('sort_ro', KEYS[1], 'get', '*')",
        "redis.call('georadius', KEYS[1], 0, 0, 1, 'm', 'store', 'k')",
        "redis.call('zunionstore', KEYS[1], 2, KEYS[2], 'k')",
        "redis.call('xread', 'streams', 'k', 0)",
        "redis.call('object', 'freq', 'k')",
        "redis.call('flushall')",
        "redis.call'dbsize'",
        "local call = redis.call call('get', 'k')",
        "redis['call']('get', 'k')",
        "redis['ca' .. 'll']('get', 'k')",
        "rawget(redis, 'call')('get', 'k')",
        "for name, f in pairs(redis) do if name == 'call' then f('get', 'k') end end",
        "redis.\x0bcall('get', 'k')",
        "_G['re' .. 'dis'].call('get', 'k')",
        "loadstring('redis.call(\"get\", \"k\")')()",
        "KEYS[1] = 'k' redis.call('get', KEYS[1])",
        "table.insert(KEYS, 'k') redis.call('get', KEYS[4])",
        "local function add(...) table.insert(...) end add({}, 1, KEYS[1]) add(KEYS, 'k') redis.call('get', KEYS[4])",
        "rawset(KEYS, 1, 'k') redis.call('get', KEYS[1])",
        "setmetatable(KEYS, {__index = function() return 'k' end}) redis.call('get', KEYS[9])",
        "local _ = setmetatable({}, {__add = function(_, t) t[1] = 'k' end}) + KEYS redis.call('get', KEYS[1])",
        "local _ = setmetatable({}, {__concat = function(_, t) t[1] = 'k' end}) .. KEYS redis.call('get', KEYS[1])",
        "local _ = setmetatable({}, {__index = function(_, t) t[1] = 'k' end})[KEYS] redis.call('get', KEYS[1])",
        "next({[KEYS] = 1})[1] = 'k' redis.call('get', KEYS[1])",
        "local _, t = pcall(error, KEYS) t[1] = 'k' redis.call('get', KEYS[1])",
        "local _, k = pcall(function() return KEYS[1] + 1 end) redis.call('get', k)",
        "local function f(...) arg[1][1] = 'k' end f(KEYS) redis.call('get', KEYS[1])",
        "for name, k in pairs(cjson), KEYS do if name == '_NAME' then redis.call('get', k) end end",
        "local k = KEYS[3] or 'k' redis.call('get', k)",
        "local k = KEYS[1] k = 'k' redis.call('get', k)",
        "local k = KEYS[1] for i = 1, 2 do redis.call('get', k) k = 'k' end",
        "local k = KEYS[1] for _, k in ipairs(ARGV) do redis.call('get', k) end",
        "for k in ipairs(KEYS) do redis.call('get', k) end",
        "local k = KEYS[1] local function get() redis.call('get', k) end k = 'k' get()",
        "local k local function set() k = 'k' end k = KEYS[1] set() redis.call('get', k)",
        "local k = KEYS[1] string.gsub('k', '.', function(it) k = it end) redis.call('get', k)",
        "local function get(k) redis.call('get', k) end get(KEYS[1]) coroutine.wrap(get)('k')",
        "table.foreach({get = 'k'}, redis.call)",
        "pcall(pcall, redis.call, 'get', 'k')",
        "-- a comment\rredis.call('get', 'k')",
        "local s = '\\\\' redis.call('get', 'k') --'",
    ] {
        let program = script(&mut scripts, text);
        assert!(does_leave(&scripts, &program), "{text}");
        assert!(!is_proved(&scripts, &program), "{text}");
    }
}

#[test]
fn a_script_cannot_leave_a_value_for_a_later_one() {
    let mut scripts = Scripts::default();
    let first = script(&mut scripts, "table.insert(string, redis.call)");
    let later = script(&mut scripts, "string[1]('get', 'k')");
    assert!(!does_leave(&scripts, &first));
    assert!(is_proved(&scripts, &later));
    assert!(!does_leave(&scripts, &later));
}

#[test]
fn each_function_of_a_library_has_its_own_verdict() {
    let mut scripts = Scripts::default();
    library(
        &mut scripts,
        "local function count(key, by) return redis.call('incrby', key, by) end
         local function all() return redis.call('keys', '*') end
         redis.register_function('counts', function(keys, args) return count(keys[1], args[1]) end)
         redis.register_function('lists', function() return all() end)
         redis.register_function('encodes', function(keys) return cjson.encode(keys) end)
         redis.register_function('logs', redis.log)
         local function twice(keys)
           local function once() return count(keys[1], 1) end
           return once() + once()
         end
         redis.register_function{function_name = 'twice', callback = twice, flags = {'allow-oom'}}",
    );
    let names = ["counts", "lists", "encodes", "logs", "TWICE", "absent"];
    let verdicts = names.map(|it| is_proved(&scripts, &Program::Function(it.to_owned())));
    assert_eq!(verdicts, [true, false, true, false, true, false]);
}

#[test]
fn a_key_of_an_earlier_call_is_not_declared() {
    let mut scripts = Scripts::default();
    for body in [
        "kept = kept or keys[1] redis.call('get', kept)",
        "kept = kept or keys redis.call('get', kept[1])",
        "list[#list + 1] = keys[1] redis.call('get', list[1])",
        "table.insert(list, keys) redis.call('get', list[1][1])",
        "kept = kept or function() return keys[1] end redis.call('get', kept())",
        "local function key() return keys[1] end kept = kept or function() return key() end redis.call('get', kept())",
        "kept = kept or function() return function() return keys[1] end end redis.call('get', kept()())",
        "kept = kept or coroutine.wrap(function() local k = keys[1] coroutine.yield() redis.call('get', k) end) kept()",
    ] {
        let text = format!(
            "local kept, list = nil, {{}}\nredis.register_function('f', function(keys) {body} end)"
        );
        let program = library(&mut scripts, &text);
        assert!(does_leave(&scripts, &program), "{body}");
        assert!(!is_proved(&scripts, &program), "{body}");
    }
}

#[test]
fn the_work_for_a_hostile_source_is_limited() {
    let mut scripts = Scripts::default();
    let names: Vec<String> = (0..190).map(|it| format!("v{it}")).collect();
    let shift = format!(
        "{} = {}, KEYS[1]",
        names[..50].join(","),
        names[1..50].join(",")
    );
    for text in [
        // Each pass through the loop moves the key by one variable.
        format!(
            "local {} while v0 do {shift} {} end",
            names.join(","),
            "if v1 then end ".repeat(10_000)
        ),
        // The results, and the arguments, become longer in each round.
        "local function f() return 1, f() end f()".to_owned(),
        "local function f(...) f(1, ...) end f()".to_owned(),
        "do local t = {} end ".repeat(10_000),
        format!("return '{}'", "x".repeat(1 << 20)),
    ] {
        let program = script(&mut scripts, &text);
        assert!(!is_proved(&scripts, &program), "{}", &text[..30]);
    }
}

#[test]
fn a_command_that_the_rule_accepts_uses_only_declared_keys() {
    const WORDS: [&str; 9] = [
        "1", "2", "store", "streams", "by", "*", "keys", "freq", "create",
    ];
    let mut random = fastrand::Rng::with_seed(settings::seed());
    let declared: OwnedArgs = [&b"key"[..]].into_iter().collect();
    for spec in table::commands() {
        for _ in 0..100 {
            let are_keys: Vec<bool> = (0..random.usize(..8)).map(|_| random.bool()).collect();
            let (first, rest) = are_keys.split_at(random.usize(..=are_keys.len()));
            let rest = !rest.contains(&false);
            let mut args: OwnedArgs = [spec.name.as_bytes()].into_iter().collect();
            for &is_key in &are_keys {
                args.push(
                    if is_key {
                        "key"
                    } else {
                        WORDS[random.usize(..WORDS.len())]
                    }
                    .as_bytes(),
                );
            }
            let is_accepted = confinement::is_confined(args.args().at(0), Declared { first, rest });
            assert!(
                !is_accepted || !leaves(args.args(), declared.args()),
                "{} {are_keys:?}",
                spec.name
            );
        }
        if spec.group == Group::None
            && confinement::is_confined(
                spec.name.as_bytes(),
                Declared {
                    first: &[],
                    rest: true,
                },
            )
        {
            assert!(
                table::subcommands(spec).all(|it| matches!(it.keys, Keys::NONE | Keys::SECOND))
            );
        }
    }
}

/// The variables of a generated program. A library may have any of them outside of its function.
const VARIABLES: [(&str, &str); 5] = [
    ("a", "KEYS[1]"),
    ("b", "KEYS[2]"),
    ("t", "{KEYS[1]}"),
    ("f", "function(x) return x end"),
    ("call", "redis.call"),
];

/// By letter: the forms of a block, a string, a table, a function and a condition. The first two forms are the leaves.
const GRAMMAR: [(char, &[&str]); 5] = [
    (
        'B',
        &[
            "call('get', a)",
            "redis.call('get', b)",
            "$B $B",
            "$B $B",
            "call('get', $S)",
            "call('mset', $S, 'k', $S, 1)",
            "call('del', unpack($T))",
            "pcall(call, 'get', $S)",
            "a = $S",
            "b = $S",
            "a, b = $S, a",
            "t = $T",
            "f = $F",
            "t = t or $T",
            "a = a or $S",
            "f = f or $F",
            "t[1] = $S",
            "t[#t + 1] = $S",
            "table.insert($T, $S)",
            "table.sort($T)",
            "rawset($T, 1, $S)",
            "setmetatable($T, {__index = $F})",
            "if $C then $B else $B end",
            "for i = 1, 2 do $B $B end",
            "for _, a in ipairs($T) do $B end",
            "for b in pairs($T) do $B end",
            "for _, b in next, $T do $B end",
            "repeat local a = $S f = $F $B until true",
            "while true do local b = $S $B if $C then break end end",
            "do local a, b = $S, $S $B end",
            "pcall(function() $B end)",
            "xpcall(function() $B error() end, $F)",
            "do local function g(a, ...) local b = ... $B end g($S, $S) end",
            "do local function g(t) $B end g($T) end",
            "string.gsub('k', '.', $F)",
            "coroutine.wrap($F)($S)",
            "f($S)",
        ],
    ),
    (
        'S',
        &[
            "a",
            "KEYS[1]",
            "b",
            "KEYS[2]",
            "KEYS[3]",
            "'k'",
            "a",
            "b",
            "t[1]",
            "t[2]",
            "($T)[1]",
            "f($S)",
            "($F)($S)",
            "($C and $S or $S)",
            "($S or $S)",
            "table.remove($T)",
            "unpack($T)",
            "select(2, pcall($F, $S))",
            "assert($S)",
            "tostring($S)",
            "({name = $S}).name",
        ],
    ),
    (
        'T',
        &[
            "t",
            "KEYS",
            "t",
            "{$S}",
            "{$S, $S}",
            "{unpack($T)}",
            "f($T)",
            "({$T})[1]",
            "($C and $T or $T)",
            "ARGV",
        ],
    ),
    (
        'F',
        &[
            "f",
            "function() return a end",
            "function(a) $B return $S end",
            "function(b) return $S end",
            "function(...) return ... end",
            "function() a = $S end",
            "({$F})[1]",
            "(function(a) return $F end)($S)",
        ],
    ),
    (
        'C',
        &[
            "ARGV[1] == '1'",
            "ARGV[1] == '0'",
            "KEYS[3]",
            "a ~= b",
            "not $S",
        ],
    ),
];

/// Replaces each `$` and its letter by a random form.
fn expand(random: &mut fastrand::Rng, form: &str, depth: u32) -> String {
    let mut parts = form.split('$');
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (letter, forms) = GRAMMAR
            .iter()
            .find(|it| part.starts_with(it.0))
            .expect("a known letter");
        let form = forms[random.usize(..if depth == 0 { 2 } else { forms.len() })];
        text += &expand(random, form, depth.saturating_sub(1));
        text += &part[letter.len_utf8()..];
    }
    text
}

/// Generates programs. Many must be proved, and many must use an undeclared key, but none both.
fn compare_verdicts(
    mut generate: impl FnMut(&mut fastrand::Rng, &mut Scripts) -> (String, Program),
) {
    let (mut random, mut scripts) = (
        fastrand::Rng::with_seed(settings::seed()),
        Scripts::default(),
    );
    let (mut proved, mut leaving) = (0, 0);
    for _ in 0..PROGRAMS {
        let (text, program) = generate(&mut random, &mut scripts);
        let (is_proved, does_leave) = (
            is_proved(&scripts, &program),
            does_leave(&scripts, &program),
        );
        assert!(
            !(is_proved && does_leave),
            "seed {}: {text}",
            settings::seed()
        );
        proved += usize::from(is_proved);
        leaving += usize::from(does_leave);
    }
    println!("{proved} are proved, and {leaving} use an undeclared key");
    assert!(proved > PROGRAMS / 10 && leaving > PROGRAMS / 20);
}

fn body(random: &mut fastrand::Rng) -> String {
    let depth = random.u32(2..5);
    expand(random, "$B $B call('get', a) call('get', $S)", depth)
}

#[test]
fn no_generated_script_that_uses_an_undeclared_key_is_proved() {
    compare_verdicts(|random, scripts| {
        let variables = VARIABLES.map(|(name, value)| format!("local {name} = {value}\n"));
        let text = variables.concat() + &body(random);
        let program = script(scripts, &text);
        (text, program)
    });
}

#[test]
fn no_generated_function_that_uses_an_undeclared_key_is_proved() {
    compare_verdicts(|random, scripts| {
        let (mut outer, mut inner) = (String::new(), String::new());
        for (name, value) in VARIABLES {
            if random.u8(..6) == 0 {
                outer += &format!("local {name}\n");
                inner += &format!("{name} = {name} or {value}\n");
            } else {
                inner += &format!("local {name} = {value}\n");
            }
        }
        let text = format!(
            "{outer}redis.register_function('f', function(KEYS, ARGV)\n{inner}{}\nend)",
            body(random)
        );
        let program = library(scripts, &text);
        (text, program)
    });
}
