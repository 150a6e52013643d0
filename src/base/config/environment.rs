//! Variables that begin with `MARLINE_` and are not options of a node.

use super::spelling;
use super::table::{self, Mutability, SETTINGS};

const PREFIX: &str = "MARLINE_";
/// Without the prefix and like the names of options: the variables of the tools, those that workers set for their
/// programs, and those of the scripts that start nodes.
const OTHERS: &str = "config log host user tls-client-cert tls-client-key job task attempt file window stream bin \
    old-bin cluster-dir cluster-port peers redis sql timed commit";

/// The name of a variable in the spelling of options; `None` if it has another prefix.
pub(super) fn option_name(variable: &str) -> Option<String> {
    Some(
        variable
            .strip_prefix(PREFIX)?
            .to_ascii_lowercase()
            .replace('_', "-"),
    )
}

/// Whether a variable has the prefix, but no program of Marline reads it.
pub(super) fn is_unknown(variable: &str, value: &str) -> bool {
    let is_known = |name: &str| {
        let option = name.strip_suffix("-file").and_then(table::find);
        option.or(table::find(name)).is_some() || OTHERS.split_whitespace().any(|it| it == name)
    };
    option_name(variable).is_some_and(|name| !is_known(&name)) && !is_service_link(variable, value)
}

/// The variable that was probably meant.
pub(super) fn suggestion(variable: &str) -> Option<String> {
    let options = SETTINGS
        .iter()
        .filter(|it| it.mutability != Mutability::Fixed);
    let names = options.map(|it| it.name).chain(OTHERS.split_whitespace());
    let name = spelling::nearest(option_name(variable)?.as_bytes(), names)?;
    Some(format!(
        "{PREFIX}{}",
        name.to_ascii_uppercase().replace('-', "_")
    ))
}

/// All variables of this process that are valid Unicode.
pub fn variables() -> Vec<(String, String)> {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .collect()
}

/// A warning for each unknown variable of this process that resembles a known one. Tools ignore the others, because
/// applications have variables of their own, such as `MARLINE_URL`.
pub fn misspellings() -> impl Iterator<Item = String> {
    let unknown = variables()
        .into_iter()
        .filter(|(name, value)| is_unknown(name, value));
    unknown.filter_map(|(name, _)| {
        Some(format!(
            "{name} is ignored; did you mean {}?",
            suggestion(&name)?
        ))
    })
}

/// The value of a variable of this process; `None` if it is not set, or is a [service link](is_service_link).
pub fn variable(name: &str) -> Option<String> {
    let value = std::env::var(name).ok()?;
    // A shell keeps the CR of each line of a file with variables.
    Some(value.trim_end_matches('\r').to_owned()).filter(|value| !is_service_link(name, value))
}

/// Whether Kubernetes has set this variable for a Service named `marline` or `marline-…`, or Docker for a link:
///
/// ```text
/// MARLINE_PORT=tcp://10.0.0.1:8001        MARLINE_SERVICE_HOST=10.0.0.1
/// MARLINE_PORT_8001_TCP_ADDR=10.0.0.1     MARLINE_HTTP_SERVICE_PORT=8101
/// ```
pub fn is_service_link(name: &str, value: &str) -> bool {
    let is_protocol = |word: &str| ["tcp", "udp", "sctp"].contains(&&*word.to_ascii_lowercase());
    let words: Vec<&str> = name.split('_').collect();
    let is_address = name.ends_with("_PORT")
        && value
            .split_once("://")
            .is_some_and(|(protocol, _)| is_protocol(protocol));
    let is_service = |pair: &[&str]| matches!(pair, ["SERVICE", "HOST" | "PORT"]);
    let is_port =
        |it: &[&str]| it[0] == "PORT" && it[1].parse::<u16>().is_ok() && is_protocol(it[2]);
    is_address || words.windows(2).any(is_service) || words.windows(3).any(is_port)
}
