//! Errors of the rules of `ACL SETUSER`.

/// Why a rule is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RuleError {
    /// It is no rule.
    Syntax,
    /// It names an unknown command or category.
    UnknownCommand,
    /// It allows an argument of a subcommand.
    ArgumentOfSubcommand,
    /// It adds a key pattern although all keys are allowed.
    AllKeys,
    /// It adds a channel pattern although all channels are allowed.
    AllChannels,
    /// It removes a password that the user does not have.
    UnknownPassword,
    /// The hash of a password is malformed.
    MalformedHash,
    /// It restricts the databases, as in Valkey 9.1.
    Databases,
}

impl RuleError {
    /// The reason, in the words of Redis if that has the error.
    pub fn text(self) -> &'static str {
        match self {
            RuleError::Syntax => "Syntax error",
            RuleError::UnknownCommand => "Unknown command or category name in ACL",
            RuleError::ArgumentOfSubcommand => {
                "Allowing first-arg of a subcommand is not supported"
            }
            RuleError::Databases => {
                "Permissions cannot be restricted to databases: use key patterns, and -select, -move, -copy and -swapdb"
            }
            RuleError::AllKeys => {
                "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not have any \
                 effect. Try 'resetkeys' to start with an empty list of patterns"
            }
            RuleError::AllChannels => {
                "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does not have any \
                 effect. Try 'resetchannels' to start with an empty list of channels"
            }
            RuleError::UnknownPassword => {
                "The password you are trying to remove from the user does not exist"
            }
            RuleError::MalformedHash => {
                "The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters"
            }
        }
    }
}
