//! The connection options of the tools, for other commands of the binary that are clients of a cluster: hosts, user,
//! password, TLS and timeout, from arguments and environment.

use std::path::PathBuf;

use getopts::Matches;

use super::connection::Target;
use super::options::{Mode, connection_options, table};
use crate::client::builder::Builder;
use crate::config::environment;

/// The options `-h`, `-p`, `--user`, `--password-file`, `--askpass`, those of TLS, `--timeout` and `--help`.
pub fn grammar() -> getopts::Options {
    table::of_client("")
}

/// The configuration of the client. Reads the password, if there is one.
///
/// # Errors
/// An option is invalid, or the password or a certificate cannot be read.
pub fn client(matches: &Matches) -> Result<Builder, String> {
    let options = connection_options(matches, environment::variable, Mode::Session)?;
    let target = Target::read(&options)?;
    target.cluster().allow_restarts();
    Ok(target.client().stored_login())
}

/// The files with the password of the client and the key of its certificate.
///
/// # Errors
/// An option is invalid.
pub fn secret_files(matches: &Matches) -> Result<Vec<PathBuf>, String> {
    let options = connection_options(matches, environment::variable, Mode::Session)?;
    let key = options.certificate.map(|(_, key)| key);
    Ok(options.password_file.into_iter().chain(key).collect())
}
