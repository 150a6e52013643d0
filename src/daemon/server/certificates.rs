//! The certificates of a running node.

use crate::config::{Options, TlsFiles};
use crate::node::{Lifecycle, Node};
use crate::reactor::net::Net;
use crate::tls::{self, Loaded};

/// Reads the certificates that the options name, if they name any.
///
/// # Errors
/// Those of [`tls::load`].
pub fn load(options: &Options) -> Result<Option<Loaded>, String> {
    let load = |files| tls::load(files, options.tls_policy, !options.is_standalone());
    options.tls.as_ref().map(load).transpose()
}

/// As [`load`], for `CONFIG SET`, which changes the options from `before`.
///
/// # Errors
/// TLS would begin or end, or a file is a pipe, for which all clients would wait.
pub fn load_changed(before: &Options, options: &Options) -> Result<Option<Loaded>, String> {
    if before.tls.is_some() != options.tls.is_some() {
        return Err("TLS begins and ends only with a restart".to_owned());
    }
    let mut paths = options.tls.iter().flat_map(TlsFiles::paths);
    match paths.find(|path| !path.is_file()) {
        Some(path) => Err(format!("{}: there is no such file", path.display())),
        None => load(options),
    }
}

/// Encrypts new connections with these certificates.
pub fn apply(lifecycle: &mut Lifecycle, net: &mut Net<'_, Node>, loaded: Loaded) {
    lifecycle.certificates = loaded.expiry;
    lifecycle.certificate_hosts = loaded.hosts;
    lifecycle.certificate_loads += 1;
    net.set_tls(Some(loaded.config));
}
