//! The connection options of the tools, for other commands of the binary that are clients of a cluster: hosts, user,
//! password, TLS and timeout, from arguments and environment.

use std::path::PathBuf;

use getopts::Matches;

use super::connection::Target;
use super::failure::Failure;
use super::options::{Mode, connection_options, table};
use super::{EXIT_ERROR, EXIT_USAGE};
use crate::client::builder::Builder;
use crate::config::environment;

/// The options `-h`, `-p`, `--user`, `--password-file`, `--askpass`, those of TLS, `--timeout` and `--help`.
pub fn grammar() -> getopts::Options {
    table::of_client("")
}

/// The configuration of the client. Reads the password, if there is one.
///
/// # Errors
/// The exit code, and the reason for the user.
pub fn client(matches: &Matches) -> Result<Builder, (i32, String)> {
    let options = connection_options(matches, environment::variable, Mode::Session);
    let options = options.map_err(|reason| (EXIT_USAGE, reason))?;
    match Target::new(&options) {
        Ok(target) => {
            target.cluster().allow_restarts();
            Ok(target.client().stored_login())
        }
        Err(Failure::Exit(code, reason)) => Err((code, reason)),
        Err(_) => Err((EXIT_ERROR, "cannot read the options".to_owned())),
    }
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
