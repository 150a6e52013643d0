//! `marline token`: creates a token with which clients authenticate.

use std::io::Write as _;
use std::path::Path;

use jiff::Timestamp;

use super::offline::{CommandLine, ToolError, run_tool, usage_error};
use super::options::table;
use super::{EXIT_OK, random_hex};
use crate::access::revoked::LIFETIME_MAX;
use crate::access::token::{Grant, TokenKeys};

const USAGE: &str = "\
Usage: marline token --user NAME --scope SCOPE --key-file FILE [options]

Prints a token: a password of the user that ends by itself, and can have fewer rights than the user.
SCOPE is read:PATTERN, write:PATTERN, readwrite:PATTERN, pubsub:PATTERN, several of them with spaces, or all.
FILE is that of --token-keys, with a private key or a secret.

Example: marline token --user app --scope 'read:app:* write:app:log:*' --ttl 1h --key-file token-keys

Exit codes: 0 done · 1 failed · 2 usage";

/// Runs the tool with the arguments after `marline token`, and returns the exit code.
pub fn run(args: &[String]) -> i32 {
    run_tool(
        "token",
        USAGE,
        &table::of_offline("token"),
        args,
        print_token,
    )
}

fn print_token(line: &CommandLine) -> Result<i32, ToolError> {
    let matches = &line.matches;
    if let Some(word) = matches.free.first() {
        return Err(usage_error(format!("unexpected argument '{word}'")));
    }
    let given = |name: &str| matches.opt_str(name);
    let (Some(user), Some(scope), Some(file)) = (given("user"), given("scope"), given("key-file"))
    else {
        return Err(usage_error("--user, --scope and --key-file are required"));
    };
    let ttl = given("ttl").unwrap_or_else(|| "1h".to_owned());
    let Some(ttl) = parse_ttl(&ttl) else {
        return Err(usage_error(
            "--ttl is a time from 1s to 24h, for example 90s, 15m or 1h",
        ));
    };
    let now = Timestamp::now().as_second().unsigned_abs();
    let grant = Grant {
        user: &user,
        scope: &scope,
        audience: &given("audience").unwrap_or_else(|| "marline".to_owned()),
        id: &random_hex(16),
        valid: [now, now + ttl],
    };
    let keys = TokenKeys::read(Path::new(&file))?;
    let token = keys.sign(given("key").as_deref(), &grant)?;
    writeln!(std::io::stdout(), "{token}")
        .map_err(|error| format!("cannot write to stdout: {error}"))?;
    Ok(EXIT_OK)
}

/// Parses `90s`, `15m` or `1h`. Returns seconds.
fn parse_ttl(text: &str) -> Option<u64> {
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let unit = match unit {
        "s" => 1,
        "m" => 60,
        "h" => 3600,
        _ => return None,
    };
    let seconds = number.parse::<u64>().ok()?.checked_mul(unit)?;
    (1..=LIFETIME_MAX).contains(&seconds).then_some(seconds)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn validity_is_limited() {
        for (text, seconds) in [
            ("90s", Some(90)),
            ("15m", Some(900)),
            ("24h", Some(86_400)),
            ("25h", None),
            ("0s", None),
            ("1", None),
            ("h", None),
            ("", None),
            ("5€", None),
        ] {
            assert_eq!(parse_ttl(text), seconds, "{text}");
        }
    }
}
