//! Scripts on commands that only these tests know.

use super::library::Libraries;
use mlua::Lua;

use super::*;
use crate::wire::reply::ReplyFormat;
use crate::wire::request::OwnedArgs;

/// Answers ECHO, and stops at STOP or after [`CHECKS_MAX`].
#[derive(Default)]
struct Echo {
    checks: u32,
}

/// Checks of 60 million instructions.
const CHECKS_MAX: u32 = 120_000;

impl Commands for Echo {
    fn is_overdue(&mut self) -> bool {
        self.checks += 1;
        self.checks > CHECKS_MAX
    }

    fn is_allowed(&self, _: Args<'_>) -> Option<bool> {
        Some(true)
    }

    fn execute(&mut self, args: Args<'_>, reply: &mut Reply<'_>) -> bool {
        match args.at(0) {
            b"STOP" => return false,
            b"ECHO" => reply.bulk(args.at(1)),
            b"LIST" => {
                reply.array(3);
                reply.int(7);
                reply.nil();
                reply.simple("fine");
            }
            b"STRINGS" => {
                reply.array(4);
                reply.bulk(b"a\r\nb");
                reply.nil();
                reply.bulk(b"");
                reply.bulk(b"\xff");
            }
            b"MANY" => {
                reply.array(20_000);
                (0..20_000).for_each(|_| reply.bulk(b"x"));
            }
            _ => reply.error("ERR not known"),
        }
        true
    }
}

fn run(scripts: &mut Scripts, text: &str) -> Result<String, Stop> {
    let hash = match scripts.add(text.as_bytes(), true) {
        Ok(hash) => hash,
        Err(reason) => return Ok(reason),
    };
    let mut out = Vec::new();
    let mut reply = Reply::new(&mut out, ReplyFormat::Json);
    let mut values = OwnedArgs::default();
    values.push(b"k");
    let args = [values.args(), values.args()];
    scripts.run(
        &Program::Script(hash.clone()),
        args,
        &mut Echo::default(),
        &mut reply,
    )?;
    let text = String::from_utf8_lossy(&out).trim_end().to_owned();
    Ok(text.replace(&format!(" script: {hash}"), " H"))
}

#[test]
fn results_are_replies() {
    let mut scripts = Scripts::default();
    for (text, expected) in [
        ("return 3.99", "3"),
        (
            "for i = 1, 99 do assert(cjson.decode(('%.17g'):format(i / 7e-3)) == i / 7e-3) end",
            "null",
        ),
        ("return {1, 'two', {3}, nil, 5}", r#"[1,"two",[3]]"#),
        ("return redis.call('ECHO', 1.5)", r#""1.5""#),
        ("return redis.call('LIST')", r#"[7,null,"fine"]"#),
        (
            "local r = redis.call('STRINGS') return {#r, r[1], r[2] == false, r[3], r[4]:byte()}",
            r#"[4,"a\r\nb",1,"",255]"#,
        ),
        ("return {1, err = 'ERR first'}", r#"{"error":"ERR first"}"#),
        (
            "return {{}, {[2] = 2}, {[0] = 0, 1, [1.5] = 2}}",
            "[[],[],[1]]",
        ),
        ("return {KEYS[1], ARGV[1], #KEYS}", r#"["k","k",1]"#),
        ("return redis.pcall('X')", r#"{"error":"ERR not known"}"#),
        (
            "\nreturn redis.call('X')",
            r#"{"error":"ERR not known H, on @user_script:2."}"#,
        ),
        (
            "local ok, reason = pcall(redis.call, 'X') return reason",
            r#""ERR not known""#,
        ),
        (
            "return cjson.encode({1, {a = 0.5}, cjson.null, {}})",
            r#""[1,{\"a\":0.5},null,{}]""#,
        ),
        ("return cjson.decode('{\"a\": [1, 2]}').a[2]", "2"),
        (
            "return bit.bor(bit.lshift(1, 4), 1) .. bit.tohex(-1)",
            r#""17ffffffff""#,
        ),
        (
            "return redis.sha1hex('')",
            r#""da39a3ee5e6b4b0d3255bfef95601890afd80709""#,
        ),
        (
            "return math.random() .. ' ' .. math.random(10)",
            r#""0.39646477363839 9""#,
        ),
    ] {
        assert_eq!(run(&mut scripts, text).as_deref(), Ok(expected), "{text}");
    }
    let invalid = run(&mut scripts, "return +").unwrap();
    assert!(invalid.starts_with("ERR Error compiling script (new function): user_script:1:"));
}

#[test]
fn scripts_cannot_change_what_others_use() {
    let mut scripts = Scripts::default();
    for text in [
        "x = 1",
        "string = nil",
        "string.rep = nil",
        "rawset(string, 'rep', nil)",
        "rawset(_G, 'x', 1)",
        "setmetatable(_G, {})",
        "getmetatable('').__index.rep = nil",
        "KEYS = nil",
        "redis.call = nil",
        "local _, contents = pairs(string) contents.rep = nil",
        "return os.time()",
        "return io",
        "return debug",
        "return getfenv()",
        "return loadstring('\\27Lua')()",
        "loadstring('x = 1')()",
        "return require('os')",
    ] {
        let reply = run(&mut scripts, text).unwrap();
        assert!(reply.starts_with(r#"{"error":"ERR "#), "{text}: {reply}");
    }
    assert_eq!(
        run(&mut scripts, "return ('x'):rep(2)").as_deref(),
        Ok(r#""xx""#)
    );
}

#[test]
fn only_single_steps_of_a_run_are_limited_by_instructions() {
    let mut scripts = Scripts::default();
    assert_eq!(
        run(&mut scripts, "for i = 1, 55e6 do end return 1").as_deref(),
        Ok("1")
    );
    let encode = "local text = ('x'):rep(11e6) for i = 1, 5 do cjson.encode(text) end return 1";
    assert_eq!(run(&mut scripts, encode).as_deref(), Ok("1"));
    assert_eq!(
        run(&mut scripts, "cjson.encode(('x'):rep(55e6))"),
        Err(Stop::TooLong)
    );
}

#[test]
fn a_script_that_takes_too_much_is_stopped() {
    let mut scripts = Scripts::default();
    for text in [
        "while true do end",
        "while true do pcall(function() while true do end end) end",
        "local f = function() while true do end end while true do coroutine.resume(coroutine.create(f)) end",
        "while true do redis.call('ECHO', 'x') end",
        "local f = function() while true do end end xpcall(f, f)",
        "local t = {} t[1], t[2] = t, t return t",
        "local t = {} for i = 1, 60 do t = {t, t} end return cjson.encode(t)",
        "local t = {} for i = 1, 60 do t[i] = t end return cmsgpack.pack(t)",
        "return ('a'):rep(100):find(('a*'):rep(20) .. 'b')",
        "return ('a'):rep(100):match(('a-'):rep(20) .. 'b', -99)",
        "return ('a'):rep(1e6):gsub('%bab', '')",
        "return ('a'):rep(1e6):gfind('a+b')()",
        "return ('a'):rep(3e6):find(('a'):rep(1e6) .. 'b', 1, true)",
    ] {
        assert_eq!(run(&mut scripts, text), Err(Stop::TooLong), "{text}");
    }
    let stopped = "pcall(redis.call, 'STOP') return 1";
    assert_eq!(run(&mut scripts, stopped), Err(Stop::ByCaller));
    let greedy = "local t = {} for i = 1, 1e6 do t[i] = ('x'):rep(1e6) .. i end";
    assert_eq!(run(&mut scripts, greedy), Err(Stop::OutOfMemory));
    assert_eq!(
        run(&mut scripts, "return #('x'):rep(1e7)").as_deref(),
        Ok("10000000")
    );
}

#[test]
fn tables_with_many_strings_are_converted_whole() {
    let mut scripts = Scripts::default();
    for (result, count) in [
        ("t", 20_000),
        ("redis.call('MANY')", 20_000),
        ("{map = t}", 20_000),
        ("{set = set}", 20_000),
        ("cjson.decode(cjson.encode(t))", 20_000),
        ("cmsgpack.unpack(cmsgpack.pack(t))", 20_000),
        ("{set = cmsgpack.unpack(cmsgpack.pack(set))}", 20_000),
        ("redis.call('ECHO', unpack(t, 1, 7900))", 1),
    ] {
        let fill = "local t, set = {}, {} for i = 1, 20000 do t[i] = 'x' set['x' .. i] = true end";
        let reply = run(&mut scripts, &format!("{fill} return {result}")).unwrap();
        assert_eq!(reply.matches("\"x").count(), count, "{result}");
    }
}

#[test]
fn many_scripts_and_functions_can_be_loaded() {
    let mut scripts = Scripts::default();
    for number in 0..10_000 {
        let text = format!("return {number}");
        scripts.add(text.as_bytes(), false).unwrap();
    }
    assert_eq!(run(&mut scripts, "return 9999").as_deref(), Ok("9999"));
    for number in 0..100 {
        let body = "for i = 1, 100 do redis.register_function('f' .. i, function() end) end";
        let code = format!("#!lua name=l{number}\n{body}");
        let added = scripts
            .functions
            .add(&mut Libraries::new(), code.as_bytes(), false);
        added.unwrap();
    }
}

#[test]
fn arguments_that_would_crash_lua_are_errors() {
    let mut scripts = Scripts::default();
    for (text, expected) in [
        (
            "unpack({}, 0, 2147483647)",
            "user_script:1: too many results",
        ),
        (
            "unpack({}, -2147483648, 1)",
            "user_script:1: too many results",
        ),
        (
            "string.find(('a'):rep(3e5), ('a?'):rep(3e5))",
            "pattern too complex",
        ),
        (
            "string.find(nil, 'a')",
            "user_script:1: bad argument #1 to 'find'",
        ),
        (
            "string.gsub('a', '[a', '')",
            "user_script:1: malformed pattern",
        ),
        (
            "return select(2, pcall(cmsgpack.unpack, '\\129\\192\\1')) .. '.'",
            "table index is nil.",
        ),
        ("table.insert({}, -2147483647, 1)", "out of bounds"),
        ("cmsgpack.unpack(('\\161a'):rep(20000))", "stack"),
        (
            "struct.unpack(('c1'):rep(20000), ('a'):rep(20000))",
            "stack",
        ),
    ] {
        let reply = run(&mut scripts, text).unwrap();
        assert!(reply.contains(expected), "{text}: {reply}");
    }
    let near_the_limit = "local t = {} for i = 1, 8000 do t[i] = 'x' end
        for n = 7970, 8000 do for _, f in ipairs({redis.call, cmsgpack.pack, struct.pack}) do
            pcall(function() f('LIST', unpack(t, 1, n)) end)
            pcall(function() f({{{'x'}}}, unpack(t, 1, n)) end)
        end end return 1";
    assert_eq!(run(&mut scripts, near_the_limit).as_deref(), Ok("1"));
}

#[test]
fn bytecode_is_rejected() {
    let lua = Lua::new();
    let bytecode = lua.load("return 1").into_function().unwrap().dump(true);
    let reason = Scripts::default().add(&bytecode, true).unwrap_err();
    assert!(reason.contains("unexpected symbol"), "{reason}");
}

#[test]
fn evaluated_scripts_are_forgotten_when_there_are_many() {
    let mut scripts = Scripts::default();
    let loaded = scripts.add(b"return 'loaded'", false).unwrap();
    let first = scripts.add(b"return 'first'", true).unwrap();
    for number in 0..EVALUATED_MAX {
        scripts
            .add(format!("return {number}").as_bytes(), true)
            .unwrap();
    }
    assert!(scripts.text(&loaded).is_some() && scripts.text(&first).is_none());
    assert_eq!(scripts.usage().0, EVALUATED_MAX + 1);
    assert_eq!(
        run(&mut scripts, "return 'first'").as_deref(),
        Ok("\"first\"")
    );
}

#[test]
fn libraries_are_loaded_once_and_keep_their_state() {
    let mut scripts = Scripts::default();
    let call = |scripts: &Scripts, name: &str| {
        let (mut out, values) = (Vec::new(), OwnedArgs::default());
        let mut reply = Reply::new(&mut out, ReplyFormat::Json);
        let program = Program::Function(name.to_owned());
        let args = [values.args(), values.args()];
        scripts
            .run(&program, args, &mut Echo::default(), &mut reply)
            .unwrap();
        String::from_utf8_lossy(&out).trim_end().to_owned()
    };
    let functions = &mut scripts.functions;
    let mut libraries = functions.libraries().clone();
    let counter = b"#!lua name=a
        local n = 0 redis.register_function('Next', function() n = n + 1 return n end)";
    functions.add(&mut libraries, counter, false).unwrap();
    functions.replace(libraries.clone());
    assert_eq!([call(&scripts, "next"), call(&scripts, "NEXT")], ["1", "2"]);
    let functions = &mut scripts.functions;
    let endless = b"#!lua name=b\nwhile true do redis.log(redis.LOG_DEBUG, '') end";
    let reason = functions.add(&mut libraries, endless, false).unwrap_err();
    assert!(reason.ends_with("FUNCTION LOAD timeout"), "{reason}");
    let other = b"#!lua name=b\nredis.register_function('other', function() return redis.call('ECHO', 'x') end)";
    functions.add(&mut libraries, other, false).unwrap();
    functions.replace(libraries);
    assert_eq!(
        [call(&scripts, "next"), call(&scripts, "other")],
        ["3", "\"x\""]
    );
    scripts.clear();
    assert_eq!(call(&scripts, "next"), "4");
    scripts.functions.replace(Libraries::new());
    assert_eq!(
        call(&scripts, "next"),
        r#"{"error":"ERR Function not found"}"#
    );
}
