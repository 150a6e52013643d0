//! Proves that a script or function passes only its declared keys to commands, by following the values in its bytecode.
//!
//! ```text
//!   KEYS ─▶ variables, tables, upvalues, arguments, results ─▶ redis.call('NAME', key, …) ─▶ the caller's rule
//!                               └─▶ any other code: the value has escaped
//! ```
//!
//! Each value is a set of origins. Registers are followed along the branches of their function. A
//! table, a captured variable, and the arguments and results of a function have one set each, which only grows. All
//! reachable functions are interpreted again until no set grows.
//!
//! Invariants:
//!
//! - The set of a place has the origin of every value that it can hold in any run.
//! - A value *escapes* when code that is not followed may get it: a library, or a metamethod. An escaped table may hold
//!   anything, and an escaped closure may be called with anything. If `redis` or its `call` escapes, nothing is proved.
//! - A library keeps its variables between calls. A key that may come from an earlier call is not a declared one.
//! - Scripts share no state, because `prelude.lua` protects all tables that they have in common.
//!
//! The work is limited. What is not proved within it may use any key, which only costs time.

mod analysis;
mod bytecode;
mod calls;
mod frame;
pub mod rule;
mod values;

use std::collections::BTreeMap;

use analysis::Analysis;
use rule::Rule;

/// Longer scripts and libraries are not examined.
pub(super) const SOURCE_BYTES_MAX: usize = 256 << 10;

/// Whether a compiled script is proved to use only its declared keys.
pub(super) fn is_confined(script: &mlua::Function, rule: Rule) -> bool {
    let lines = examine(script, rule, false);
    lines.is_some_and(|it| it.get(&0) == Some(&true))
}

/// By line of a compiled library: whether all functions that begin there are proved to use only their declared keys.
pub(super) fn confined_lines(library: &mlua::Function, rule: Rule) -> BTreeMap<usize, bool> {
    examine(library, rule, true).unwrap_or_default()
}

fn examine(chunk: &mlua::Function, rule: Rule, is_library: bool) -> Option<BTreeMap<usize, bool>> {
    let dump = chunk.dump(false);
    let code = bytecode::parse(&dump)?;
    let mut analysis = Analysis::new(&code, rule, is_library);
    solve(&mut analysis)?;
    let mut lines = BTreeMap::new();
    for (function, prototype) in analysis.functions.iter().zip(&code) {
        if function.is_called {
            *lines.entry(prototype.line).or_insert(true) &= !function.is_open;
        }
    }
    Some(lines)
}

/// Interprets the chunk until no set grows.
fn solve(analysis: &mut Analysis<'_, '_>) -> Option<()> {
    analysis.functions.first_mut()?.is_called = true;
    while std::mem::take(&mut analysis.has_grown) {
        analysis.spend(analysis.functions.len())?;
        for at in 0..analysis.functions.len() {
            if analysis.functions[at].is_called {
                frame::interpret(analysis, at)?;
            }
        }
        analysis.follow_escaped()?;
    }
    Some(())
}
