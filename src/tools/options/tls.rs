//! The options for encrypted connections.

use std::path::PathBuf;

use getopts::Options;

/// Adds the options for the connection to a node.
pub(super) fn add_options(grammar: &mut Options) -> &mut Options {
    let authorities =
        "certificate authorities to trust (default: those of the system); implies --tls";
    grammar
        .optflag("", "tls", "encrypt the connection")
        .optopt("", "tls-ca", authorities, "FILE")
        .optopt("", "tls-cert", "client certificate; implies --tls", "FILE")
        .optopt("", "tls-key", "key of the client certificate", "FILE")
}

/// Adds the options for the connection to the source of an import.
pub(super) fn add_source_options(grammar: &mut Options) -> &mut Options {
    grammar
        .optopt(
            "",
            "source-tls-ca",
            "certificate authorities to trust for rediss://",
            "FILE",
        )
        .optopt(
            "",
            "source-tls-cert",
            "client certificate for rediss://",
            "FILE",
        )
        .optopt("", "source-tls-key", "its key", "FILE")
}

/// The values of `--PREFIX-cert` and `--PREFIX-key` as paths.
pub(super) fn certificate(
    prefix: &str,
    files: [Option<String>; 2],
) -> Result<Option<(PathBuf, PathBuf)>, String> {
    match files {
        [Some(certificate), Some(key)] => Ok(Some((certificate.into(), key.into()))),
        [None, None] => Ok(None),
        _ => Err(format!(
            "--{prefix}-cert and --{prefix}-key belong together"
        )),
    }
}
