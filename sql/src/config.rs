//! The configuration from the node: JSON in the environment variable `MARLINE_SQL`, and a line of the standard input
//! whenever the node has loaded certificates or other configuration files.

use std::error::Error;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{PoisonError, RwLock};
use std::time::Duration;

use serde_json::Value as Json;

/// Temporary files may take this many times as much space as the memory: the node needs the disk as well.
const DISK_FACTOR: u64 = 10;

/// See the module.
pub struct Config {
    /// The Unix socket of the node.
    pub socket: PathBuf,
    /// A directory for what exceeds the memory.
    pub directory: PathBuf,
    /// The address for the engines of other nodes.
    pub listen: SocketAddr,
    /// The address for clients of PostgreSQL's protocol, and the node's socket for their sessions.
    pub postgres: Option<(SocketAddr, PathBuf)>,
    /// Their silence before TCP keepalive probes.
    pub keepalive: Option<Duration>,
    /// The secret that all engines of the cluster know.
    pub token: String,
    /// Files for encrypted connections.
    pub tls: Option<TlsFiles>,
    /// Memory in bytes.
    pub memory: usize,
    /// The memory that this process and the node may have together, in bytes.
    pub memory_with_node: usize,
    /// The longest time of a query.
    pub timeout: Option<Duration>,
    /// Directories that queries may read.
    pub input: Vec<PathBuf>,
    /// The directory in which queries may create files.
    pub output: Option<PathBuf>,
    /// Patterns of the node's own files and directories, which queries must not use.
    protected: RwLock<Vec<String>>,
}

/// Paths of PEM files, and what the node demands of clients.
pub struct TlsFiles {
    /// The certificate of the node.
    pub certificate: PathBuf,
    /// Its key.
    pub key: PathBuf,
    /// The authorities of all nodes.
    pub authorities: Option<PathBuf>,
    /// Whether clients are asked for a certificate, and whether they need one.
    pub verifies_clients: bool,
    pub requires_clients: bool,
    /// Whether clients with TLS 1.2 are rejected.
    pub requires_tls13: bool,
}

impl Config {
    /// The limit of temporary files in bytes: of all operators together, and of each result.
    pub fn disk_bytes(&self) -> u64 {
        DISK_FACTOR * self.memory as u64
    }

    /// The patterns of the node's own files and directories.
    pub fn protected(&self) -> Vec<String> {
        let patterns = self.protected.read();
        patterns.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Takes those patterns from a later configuration.
    pub fn protect_as(&self, later: &Config) {
        let patterns = self.protected.write();
        *patterns.unwrap_or_else(PoisonError::into_inner) = later.protected();
    }

    /// Reads the configuration.
    ///
    /// # Errors
    /// The program was not started by a node.
    pub fn read() -> Result<Config, Box<dyn Error>> {
        let text = std::env::var("MARLINE_SQL")
            .map_err(|_| "a node starts this program, if it is beside the marline binary")?;
        Config::parse(&text)
    }

    /// Parses a configuration.
    ///
    /// # Errors
    /// It is malformed.
    pub fn parse(text: &str) -> Result<Config, Box<dyn Error>> {
        let json: Json = serde_json::from_str(text)?;
        let path = |value: &Json| {
            value
                .as_str()
                .filter(|text| !text.is_empty())
                .map(PathBuf::from)
        };
        let required = |name: &str| path(&json[name]).ok_or(format!("{name} is missing"));
        let input = json["input"].as_array().into_iter().flatten();
        let texts = |name: &str| {
            let values = json[name].as_array().into_iter().flatten();
            values.filter_map(Json::as_str)
        };
        let own_paths = texts("own_paths").map(glob::Pattern::escape);
        let configuration_files = texts("configuration_files").map(str::to_owned);
        Ok(Config {
            socket: required("socket")?,
            directory: required("directory")?,
            listen: json["listen"].as_str().unwrap_or_default().parse()?,
            postgres: json["postgres"]
                .as_str()
                .map(str::parse)
                .transpose()?
                .zip(path(&json["relay"])),
            keepalive: json["keepalive"].as_u64().map(Duration::from_secs),
            token: json["token"].as_str().unwrap_or_default().to_owned(),
            tls: json["tls"].as_object().map(|tls| TlsFiles {
                certificate: path(&tls["certificate"]).unwrap_or_default(),
                key: path(&tls["key"]).unwrap_or_default(),
                authorities: path(&tls["authorities"]),
                verifies_clients: json["tls"]["verifies_clients"] == true,
                requires_clients: json["tls"]["requires_clients"] == true,
                requires_tls13: json["tls"]["requires_tls13"] == true,
            }),
            memory: json["memory"].as_u64().unwrap_or(1 << 30) as usize,
            memory_with_node: json["memory_with_node"].as_u64().unwrap_or(u64::MAX) as usize,
            timeout: json["timeout"]
                .as_u64()
                .filter(|&seconds| seconds > 0)
                .map(Duration::from_secs),
            input: input.filter_map(path).collect(),
            output: path(&json["output"]),
            protected: RwLock::new(own_paths.chain(configuration_files).collect()),
        })
    }
}
