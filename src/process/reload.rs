//! What SIGHUP changes: a node reads its files again, and keeps what it has if one is invalid.
//!
//! Of the configuration file, only options that [can change at runtime](Mutability) take effect. What `CONFIG SET` has
//! changed stays, unless the file has the option, too, and it is not a shared setting.

use std::path::Path;
use std::sync::mpsc;

use getopts::Matches;

use crate::access::token::TokenKeys;
use crate::cluster::peers::handshake;
use crate::config::environment;
use crate::config::renamed;
use crate::config::table::Mutability;
use crate::config::values::{self, Invalid, Origin, Values};
use crate::config::{Options, TlsFiles};
use crate::directory::files::IDENTITY;
use crate::directory::opening::kernel_entropy;
use crate::node::Node;
use crate::node::peers::secrets::ClusterSecrets;
use crate::reactor::remote::Remote;
use crate::text;
use crate::tls::watch::Watch;

use crate::server::{certificates, user_files};

/// Reads the configuration: file, environment and command line.
///
/// # Errors
/// The first invalid value.
pub fn gather(matches: &Matches) -> Result<Values, Invalid> {
    let read = |path: &str| text::read(Path::new(path));
    let mut values = values::gather(matches, &environment::variables(), read)?;
    if let Some(directory) = matches.opt_str(values::DEFAULT_DATA) {
        let identity = |directory: &str| Path::new(directory).join(IDENTITY).canonicalize().ok();
        let found = identity(&directory);
        // The file may name the same directory by another path.
        let has_other_data = found.is_some() && found != identity(values.get("data"));
        values.set_default_data(&directory, has_other_data)?;
    }
    Ok(values)
}

/// The files of a node.
pub struct Reload {
    /// The command line.
    args: Vec<String>,
    options: Options,
}

impl Reload {
    /// The files that these options name.
    pub fn new(args: Vec<String>, options: Options) -> Reload {
        Reload { args, options }
    }

    /// Whether there are any.
    pub fn has_files(&self) -> bool {
        let options = &self.options;
        let has_config = std::env::var_os("MARLINE_CONFIG").is_some()
            || self.args.iter().any(|arg| arg.starts_with("--config"));
        let files = [
            &options.cluster_secret_file,
            &options.token_keys,
            &options.users,
            &options.password_file,
        ];
        has_config || options.tls.is_some() || files.into_iter().any(Option::is_some)
    }

    /// Reads the certificates again whenever they change.
    pub fn watch(certificates: Watch, remote: Remote<Node>) {
        let asked = remote.clone();
        let paths = move || {
            let files = options_in_effect(&asked).and_then(|options| options.tls);
            files.iter().flat_map(TlsFiles::paths).collect()
        };
        certificates.start(paths, move || reload_certificates(&remote));
    }

    /// Reads them again.
    pub fn run(&mut self, remote: &Remote<Node>) {
        let had_users = self.options.has_users();
        if let Err(error) = self.reload_config(remote) {
            log::error!("the configuration is unchanged: {error}");
        }
        let options = &self.options;
        if let Some(path) = &options.cluster_secret_file {
            reload_secrets(remote, path);
        }
        if let Some(path) = &options.token_keys {
            reload_token_keys(remote, path);
        }
        reload_certificates(remote);
        if had_users || options.has_users() {
            reload_users(remote, options);
        }
    }

    fn reload_config(&mut self, remote: &Remote<Node>) -> Result<(), String> {
        let matches = renamed::parse_flags(&values::flags(), &self.args);
        let matches = matches.map_err(|error| error.to_string())?;
        let values = gather(&matches).map_err(|error| error.to_string())?;
        let options =
            Options::read(&values).map_err(|(name, reason)| format!("{name}: {reason}"))?;
        self.options.config_users = options.config_users;
        remote.call(move |cx| apply(cx.app, &values));
        Ok(())
    }
}

/// Changes the options that the configuration file has changed.
fn apply(node: &mut Node, new: &Values) {
    let is_file = |origin: &Origin| matches!(origin, Origin::File(path, _) if path != IDENTITY);
    node.config.own.files.clone_from(&new.files);
    let mut values = node.config.own.clone();
    let mut changed = Vec::new();
    let mut shared = Vec::new();
    if values.users != new.users {
        values.users.clone_from(&new.users);
        changed.push("users".to_owned());
    }
    for ((setting, value, origin), (_, old, old_origin)) in new.iter().zip(node.config.own.iter()) {
        let name = setting.name;
        // A line that gives a shared setting its default may still be safer than the stored value.
        let is_shared = setting.mutability == Mutability::Shared;
        let is_same = value == old && (!is_shared || is_file(origin) == is_file(old_origin));
        if is_same || !(is_file(origin) || is_file(old_origin)) {
            continue;
        }
        if setting.mutability == Mutability::Startup {
            log::warn!("{name} changes to '{value}' when the node is restarted");
        } else if values.set(name, value, origin.clone()).is_ok() {
            changed.push(format!("{name} {value}"));
            if is_shared {
                shared.push(name);
            }
        }
    }
    values.notes.merge(&new.notes);
    values.notes.log();
    if changed.is_empty() {
        node.config.own.notes = values.notes;
        return;
    }
    match Options::read(&values) {
        Ok(options) if options.tls.is_some() != node.config.options.tls.is_some() => {
            log::error!("the configuration is unchanged: TLS begins and ends only with a restart");
        }
        Ok(options) => {
            // These lines are later than the last CONFIG SET, like the options of a start.
            node.catalog
                .set_since_start
                .retain(|name| !shared.contains(name));
            node.apply_config(values, options);
            for name in shared {
                let is_overridden = node.config.values.get(name) != node.config.own.get(name);
                if is_overridden && node.catalog.current.settings.contains_key(name) {
                    log::warn!(
                        "{name} was changed by CONFIG SET, which takes precedence until CONFIG SET {name} default"
                    );
                }
            }
            log::info!("changed the configuration: {}", changed.join(", "));
        }
        Err((name, reason)) => log::error!("the configuration is unchanged: {name}: {reason}"),
    }
}

fn reload_secrets(remote: &Remote<Node>, path: &Path) {
    match ClusterSecrets::read(path, kernel_entropy) {
        Ok(secrets) => remote.call(|cx| handshake::replace_secrets(cx, secrets)),
        Err(error) => log::error!("the cluster secrets are unchanged: {error}"),
    }
}

fn reload_token_keys(remote: &Remote<Node>, path: &Path) {
    match TokenKeys::read(path) {
        Ok(keys) => remote.call(|cx| cx.app.replace_token_keys(keys, &mut cx.net)),
        Err(error) => log::error!("the keys of tokens are unchanged: {error}"),
    }
}

/// The options of the node, after the calls so far: `CONFIG SET` may have changed them. `None`: it has ended.
fn options_in_effect(remote: &Remote<Node>) -> Option<Options> {
    let (sender, receiver) = mpsc::channel();
    remote.call(move |cx| drop(sender.send(cx.app.config.options.clone())));
    receiver.recv().ok()
}

/// Reads the certificates again, if there are any. Returns whether they are in use.
fn reload_certificates(remote: &Remote<Node>) -> bool {
    let Some(options) = options_in_effect(remote) else {
        return false;
    };
    match (certificates::load(&options), options.tls) {
        (Ok(Some(loaded)), Some(files)) => {
            remote.call(move |cx| {
                // CONFIG SET may have named other files while these were read.
                if cx.app.config.options.tls.as_ref() == Some(&files) {
                    certificates::apply(&mut cx.app.lifecycle, &mut cx.net, loaded);
                    log::info!("using the certificate {}", files.certificate.display());
                }
            });
            true
        }
        (Ok(_), _) => false,
        (Err(error), _) => {
            log::error!("the certificates are unchanged: {error}");
            false
        }
    }
}

fn reload_users(remote: &Remote<Node>, options: &Options) {
    match user_files::read(options) {
        Ok(users) => remote.call(|cx| {
            cx.app.access.users.configure(users);
            cx.app.update_logins(&mut cx.net);
        }),
        Err(error) => log::error!("the users of files are unchanged: {error}"),
    }
}
