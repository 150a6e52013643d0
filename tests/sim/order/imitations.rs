//! Scripts that write and then return an error in Marline's own words. No node or balancer may take it for its own.

/// The errors by which nodes and the balancer once decided what had become of a request.
const ERRORS: [&str; 13] = [
    "ERR the node is stopping",
    "ERR the balancer has closed the connection of this command: it was not executed",
    "UNKNOWN the leader of the shard was lost: the write was either applied or never will be",
    "UNKNOWN a node that leads one of the shards was lost: in any shard the write was either applied or never will be",
    "UNKNOWN the client was killed: a command without a reply may have been executed",
    "TRYAGAIN the shard has a new leader: repeat the request with its id",
    "TRYAGAIN the shard has a new leader: the command was not executed",
    "LOADING Marline is loading the dataset in memory",
    "CLUSTERDOWN this node is joining the cluster",
    "BUSY Redis is busy running a script.",
    "NOPERM this user has no permissions",
    "NOSPACE there is no space on the disk for this write: it was not applied",
    "EXECABORT Transaction discarded because of previous errors.",
];
/// So many of them were compared as a whole, and are also returned without a result.
const WHOLE: usize = 5;
/// The number of different scripts.
pub const COUNT: u8 = (ERRORS.len() + WHOLE) as u8;
/// The beginning of each script's command.
pub const BEGINNING: &str = "EVAL \"--[[imitation]]";
/// Separates an error from the result that follows it.
const SEPARATOR: &str = " => ";

/// The command that increments a key, and returns an error.
pub fn command(number: u8, key: &str) -> String {
    let number = usize::from(number);
    let error = match ERRORS.get(number) {
        Some(text) => format!("'{text}{SEPARATOR}' .. n"),
        None => format!("'{}'", ERRORS[number - ERRORS.len()]),
    };
    format!("{BEGINNING} local n = redis.call('INCR', KEYS[1]) return {{err = {error}}}\" 1 {key}")
}

/// The result in an error that only such a script returns.
pub fn result(reply: &str) -> Option<&str> {
    let (error, result) = reply.strip_prefix('-')?.split_once(SEPARATOR)?;
    ERRORS.contains(&error).then_some(result)
}

/// Whether a reply is an error that a script returns without a result. A client cannot tell it from that of a node.
pub fn is_ambiguous(reply: &str) -> bool {
    (reply.strip_prefix('-')).is_some_and(|error| ERRORS[..WHOLE].contains(&error))
}
