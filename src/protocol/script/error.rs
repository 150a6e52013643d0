//! Errors that Rust raises in a script.

use std::fmt;

use mlua::{Lua, Value};

/// The error reply that `redis.call` raises.
#[derive(Debug)]
pub(super) struct ErrorReply(String);

impl ErrorReply {
    pub(super) fn raise(text: &[u8]) -> mlua::Error {
        mlua::Error::external(ErrorReply(String::from_utf8_lossy(text).into_owned()))
    }
}

impl fmt::Display for ErrorReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl std::error::Error for ErrorReply {}

/// The text of an error that a function in Rust has raised, and whether it is an error reply; `None` for others.
pub(super) fn text(error: &Value) -> Option<(String, bool)> {
    let Value::Error(error) = error else {
        return None;
    };
    if let Some(reply) = error.downcast_ref::<ErrorReply>() {
        return Some((reply.0.clone(), true));
    }
    let mut cause = &**error;
    while let mlua::Error::CallbackError { cause: inner, .. } = cause {
        cause = inner;
    }
    let text = match cause {
        mlua::Error::RuntimeError(text) => text.clone(),
        other => other.to_string(),
    };
    Some((text, false))
}

/// An error at the present line of the script.
pub(super) fn failed<T>(lua: &Lua, reason: &str) -> mlua::Result<T> {
    let place = place(lua).unwrap_or_else(|| "user_script".to_owned());
    Err(mlua::Error::runtime(format!("{place}: {reason}")))
}

/// Where in a script or library an error has occurred: the line of the first function that is not in Rust or C.
pub(super) fn place(lua: &Lua) -> Option<String> {
    let place_at = |level| {
        lua.inspect_stack(level, |debug| {
            let source = debug.source().source?;
            let name = source.strip_prefix('@')?;
            let is_of_client = name.starts_with("user_");
            let line = debug.current_line().filter(|_| is_of_client)?;
            Some(format!("{name}:{line}"))
        })
    };
    (1..).map_while(place_at).flatten().next()
}
