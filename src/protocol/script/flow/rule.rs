//! What the analysis asks its caller about each command of a script.

/// Which arguments of a command, after its name, are declared keys or absent.
#[derive(Debug, Clone, Copy)]
pub struct Declared<'a> {
    /// The first arguments.
    pub first: &'a [bool],
    /// All further ones.
    pub rest: bool,
}

/// Decides whether the command with this name uses only declared keys.
pub type Rule = fn(&[u8], Declared<'_>) -> bool;
