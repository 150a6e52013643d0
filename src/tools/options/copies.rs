//! The options of `marline import` and `marline export`.

use std::path::PathBuf;

use getopts::Matches;

use super::{Copying, Destination, Export, Import, Migration, Mode, Options};
use super::{address, certificate, keyrings, reject, seconds, url};
use crate::client::identity::Expected;
use crate::wire::rdb::write::Dialect;

fn copying(matches: &Matches) -> Result<Copying, String> {
    let keep_existing = matches.opt_defined("no-overwrite") && matches.opt_present("no-overwrite");
    if keep_existing {
        reject(
            matches,
            "follow replace",
            "changes existing keys: it cannot be combined with --no-overwrite",
        )?;
        reject(
            matches,
            "verify",
            "would report the keys that --no-overwrite keeps",
        )?;
    }
    Ok(Copying {
        follow: matches.opt_present("follow"),
        verify: matches.opt_present("verify"),
        replace: matches.opt_present("replace"),
        keep_existing,
        force: matches.opt_present("force"),
        allows_loss: matches.opt_present("allow-loss"),
        undoes_flush: false,
    })
}

fn stored(matches: &Matches, path: &str) -> Import {
    Import {
        is_incomplete: matches.opt_present("incomplete"),
        has_catalog: matches.opt_defined("catalog") && matches.opt_present("catalog"),
        path: PathBuf::from(path),
        keyrings: keyrings(matches),
    }
}

pub(super) fn import_mode(matches: &Matches, path: &str) -> Result<Mode, String> {
    if !url::is_server(path) {
        let names = "follow source-cluster source-password-file source-tls-ca source-tls-cert source-tls-key";
        reject(
            matches,
            names,
            "requires a running server as the source: redis://HOST:PORT",
        )?;
        return Ok(Mode::Import(stored(matches, path), copying(matches)?));
    }
    reject(
        matches,
        "encryption-keys incomplete catalog",
        "has no effect on a running server",
    )?;
    let migration = Migration {
        source: server(matches, path, "source")?,
        is_cluster: matches.opt_present("source-cluster"),
    };
    match migration.source.nodes.len() {
        1 => Ok(Mode::Migrate(migration, copying(matches)?)),
        _ => Err("name one server as the source".to_owned()),
    }
}

pub(super) fn export_mode(
    matches: &Matches,
    path: Option<&String>,
    to: &str,
) -> Result<Mode, String> {
    match path {
        Some(path) if url::is_server(path) => {
            return Err("write the source as HOST:PORT".to_owned());
        }
        Some(_) => {
            let names = "follow h p user password-file askpass tls tls-ca tls-cert tls-key";
            reject(matches, names, "requires a running node as the source")?;
        }
        None => reject(
            matches,
            "incomplete",
            "requires a file or a data directory as the source",
        )?,
    }
    let destination = if url::is_server(to) {
        reject(matches, "format", "has no effect on a running server")?;
        if path.is_none() {
            reject(
                matches,
                "encryption-keys",
                "has no effect between running servers",
            )?;
        }
        Destination::Server(server(matches, to, "target")?)
    } else {
        let names = "follow verify replace force allow-loss target-password-file target-tls-ca target-tls-cert \
            target-tls-key";
        reject(
            matches,
            names,
            "requires a running server as the destination: redis://HOST:PORT",
        )?;
        let dialect = match matches.opt_str("format").as_deref() {
            None | Some("redis") => Dialect::Redis,
            Some("redis7") => Dialect::Redis7,
            Some("valkey") => Dialect::Valkey,
            Some(other) => {
                return Err(format!(
                    "--format: '{other}' is not redis, redis7 or valkey"
                ));
            }
        };
        Destination::File(PathBuf::from(to), dialect)
    };
    let export = Export {
        stored: path.map(|path| stored(matches, path)),
        keyrings: keyrings(matches),
        destination,
    };
    Ok(Mode::Export(export, copying(matches)?))
}

/// The other server of an import or export, from its URL and the options that begin with its `role`.
fn server(matches: &Matches, url: &str, role: &str) -> Result<Box<Options>, String> {
    let url = url::parse(url)?;
    if !url.path.is_empty() {
        return Err(format!(
            "all databases of the server are copied: leave out /{}",
            url.path
        ));
    }
    let value = |name: &str| matches.opt_str(&format!("{role}-{name}"));
    let (password_file, authorities) = (value("password-file"), value("tls-ca").map(PathBuf::from));
    if password_file.is_some() && url.password.is_some() {
        return Err(format!(
            "the address of the {role} and --{role}-password-file both have a password"
        ));
    }
    if url.user.is_some() && password_file.is_none() && url.password.is_none() {
        return Err(format!("a user name requires --{role}-password-file FILE"));
    }
    let certificate = certificate(
        &format!("{role}-tls"),
        [value("tls-cert"), value("tls-key")],
    )?;
    Ok(Box::new(Options {
        nodes: url
            .nodes
            .iter()
            .map(|node| address(node))
            .collect::<Result<_, _>>()?,
        socket: None,
        wait: None,
        user: url.user,
        password_file: password_file.map(PathBuf::from),
        password: url.password,
        asks_password: false,
        tls: (url.is_encrypted || authorities.is_some() || certificate.is_some())
            .then_some(authorities),
        certificate,
        db: 0,
        mode: Mode::Session,
        raw: None,
        json: false,
        timeout: seconds(matches, "timeout")?,
        cluster: Expected::Undecided,
    }))
}
