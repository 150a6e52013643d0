//! Variables that begin with `MARLINE_` and are not options of a node.

use super::spelling;
use super::table::{self, Mutability, SETTINGS};

const PREFIX: &str = "MARLINE_";
/// Without the prefix and like the names of options: the variables of the tools, those that workers set for their
/// programs, and those of the scripts and tests that start nodes.
const OTHERS: &str = "config log host user tls-client-cert tls-client-key job task attempt file window stream bin \
    old-bin cluster-dir cluster-port peers redis sql timed commit cold copy-faults mutation";
/// The prefix of further variables of tests.
const TEST_PREFIX: &str = "MARLINE_TEST_";
/// The beginning of the variables for TLS.
const TLS_PREFIX: &str = "MARLINE_TLS";

/// The name of a variable in the spelling of options; `None` if it has another prefix.
pub(super) fn option_name(variable: &str) -> Option<String> {
    Some(
        variable
            .strip_prefix(PREFIX)?
            .to_ascii_lowercase()
            .replace('_', "-"),
    )
}

/// The variable of an option.
fn variable_name(option: &str) -> String {
    format!("{PREFIX}{}", option.to_ascii_uppercase().replace('-', "_"))
}

/// Whether a variable has the prefix and names an option, or a file with its value.
fn is_option(variable: &str) -> bool {
    option_name(variable).is_some_and(|name| {
        let of_file = name.strip_suffix("-file").and_then(table::find);
        of_file.or(table::find(&name)).is_some()
    })
}

/// Whether a variable is meant for Marline, but none of its programs reads it. `all`: the whole environment.
pub(super) fn is_unknown(variable: &str, value: &str, all: &[(String, String)]) -> bool {
    if !variable.starts_with(PREFIX) {
        let in_capitals = variable.to_ascii_uppercase();
        return is_option(&in_capitals) || in_capitals == variable_name("config");
    }
    let is_of_other_program = variable.starts_with(TEST_PREFIX)
        || OTHERS
            .split_whitespace()
            .any(|it| variable_name(it) == variable);
    !is_option(variable) && !is_of_other_program && !is_of_platform(variable, value, all)
}

/// Whether Kubernetes or Docker has set a variable.
fn is_of_platform(variable: &str, value: &str, all: &[(String, String)]) -> bool {
    is_service_link(variable, value) || is_of_linked_container(variable, all)
}

/// Whether a variable is the `ALIAS_NAME` or an `ALIAS_ENV_…` that Docker sets beside the `ALIAS_PORT` of a link.
fn is_of_linked_container(variable: &str, all: &[(String, String)]) -> bool {
    let links = all
        .iter()
        .filter(|(name, value)| is_service_link(name, value));
    let aliases = links.filter_map(|(name, _)| name.strip_suffix("_PORT"));
    let mut endings = aliases.filter_map(|alias| variable.strip_prefix(alias));
    endings.any(|ending| ending == "_NAME" || ending.starts_with("_ENV_"))
}

/// The variables that any program of Marline reads, in the spelling of options.
fn known_names() -> impl Iterator<Item = &'static str> {
    let options = SETTINGS
        .iter()
        .filter(|it| it.mutability != Mutability::Fixed);
    options.map(|it| it.name).chain(OTHERS.split_whitespace())
}

/// The variable that was probably meant.
pub(super) fn suggestion(variable: &str) -> Option<String> {
    let typed = option_name(&variable.to_ascii_uppercase())?;
    spelling::nearest(typed.as_bytes(), known_names()).map(variable_name)
}

/// The variables of this process. In those with the prefix, invalid Unicode becomes U+FFFD, which a node refuses. Other
/// variables with invalid Unicode are left out.
pub fn variables() -> Vec<(String, String)> {
    let mut variables = Vec::new();
    for (name, value) in std::env::vars_os() {
        let is_unicode = name.to_str().is_some() && value.to_str().is_some();
        let name = name.to_string_lossy().into_owned();
        if is_unicode || name.starts_with(PREFIX) {
            variables.push((name, value.to_string_lossy().into_owned()));
        }
    }
    variables
}

/// Checks the variables of a tool or the balancer, and returns a warning for each unknown one that resembles a known
/// one. The others are ignored, because applications have variables of their own, such as `MARLINE_URL`.
///
/// # Errors
/// A variable seems to be meant for TLS or the password, but would have no effect.
pub fn check_for_tools() -> Result<Vec<String>, String> {
    let all = variables();
    let mut warnings = Vec::new();
    for (name, value) in &all {
        if is_of_platform(name, value, &all) {
            continue;
        }
        check_protection(name, value)?;
        if is_unknown(name, value, &all)
            && let Some(meant) = suggestion(name)
        {
            warnings.push(format!("{name} is ignored; did you mean {meant}?"));
        }
    }
    Ok(warnings)
}

/// Checks that a variable which seems to be meant for TLS or the password takes effect. Otherwise a tool could send
/// its password in plain text.
fn check_protection(variable: &str, value: &str) -> Result<(), String> {
    let is_for_tls = |name: &str| name.to_ascii_uppercase().starts_with(TLS_PREFIX);
    let meant = suggestion(variable);
    let resembles_protection = meant
        .as_deref()
        .is_some_and(|it| is_for_tls(it) || it == variable_name("password-file"));
    if !is_for_tls(variable) && !resembles_protection {
        return Ok(());
    }
    // A template with an unset parameter gives an empty variable.
    let turns_off_tls = is_for_tls(variable) && value.trim().is_empty();
    match meant {
        None => Err(format!(
            "{variable}: unknown variable: remove it from the environment; tools use TLS with MARLINE_TLS_CA"
        )),
        Some(meant) if meant != variable => Err(format!(
            "{variable}: unknown variable: did you mean {meant}?"
        )),
        Some(_) if turns_off_tls => Err(format!(
            "{variable}: the value is empty, which would remove this protection: set the variable, or unset it"
        )),
        Some(_) => Ok(()),
    }
}

/// The value of an option's variable, as [`variable`] returns it.
pub fn of_option(option: &str) -> Option<String> {
    variable(&variable_name(option))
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
