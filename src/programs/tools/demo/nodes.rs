//! The nodes of a demo: processes of this program, with their data in a temporary directory. When the demo ends, they
//! are stopped and the directory is removed.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::tools::random_hex;

/// The file with the cluster secret.
const SECRET: &str = "cluster-secret";
/// The first ports to try; HTTP has the same plus 100.
const PORTS: std::ops::Range<u16> = 8001..8091;
pub(super) const HTTP_OFFSET: u16 = 100;

/// Why the demo ends.
pub(super) enum Failure {
    Interrupted,
    Error(String),
}

impl<E: std::error::Error> From<E> for Failure {
    fn from(error: E) -> Failure {
        Failure::Error(error.to_string())
    }
}

pub(super) struct Nodes {
    home: PathBuf,
    pub(super) ports: Vec<u16>,
    processes: Vec<Option<Child>>,
    interrupt: Arc<AtomicBool>,
}

impl Nodes {
    /// The directory and the ports of so many nodes, none of which runs yet.
    pub(super) fn new(count: usize, interrupt: Arc<AtomicBool>) -> Result<Nodes, Failure> {
        let (home, ports) = (
            std::env::temp_dir().join(format!("marline-demo-{}", std::process::id())),
            free_ports(count)?,
        );
        DirBuilder::new().mode(0o700).create(&home)?;
        let nodes = Nodes {
            home,
            ports,
            processes: (0..count).map(|_| None).collect(),
            interrupt,
        };
        nodes.create_secret()?;
        Ok(nodes)
    }

    /// Without a secret, every process of this machine could connect as a node.
    fn create_secret(&self) -> io::Result<()> {
        let mut options = File::options();
        let options = options.write(true).create_new(true).mode(0o600);
        let mut file = options.open(self.home.join(SECRET))?;
        file.write_all(random_hex(32).as_bytes())
    }

    pub(super) fn launch(&mut self, node: usize, options: &[&str]) -> io::Result<()> {
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.log(node))?;
        let process = Command::new(std::env::current_exe()?)
            .args(["--port", &self.ports[node].to_string()])
            .args(options)
            .arg("--cluster-secret-file")
            .arg(self.home.join(SECRET))
            .arg("--data")
            .arg(self.home.join(format!("node-{}", node + 1)))
            .env_clear()
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()?;
        self.processes[node] = Some(process);
        Ok(())
    }

    pub(super) fn log(&self, node: usize) -> PathBuf {
        self.home.join(format!("node-{}.log", node + 1))
    }

    pub(super) fn address(&self, node: usize) -> String {
        format!("127.0.0.1:{}", self.ports[node])
    }

    pub(super) fn kill(&mut self, node: usize) {
        if let Some(mut process) = self.processes[node].take() {
            let _ = process.kill();
            let _ = process.wait();
        }
    }

    pub(super) fn check(&self) -> Result<(), Failure> {
        match self.interrupt.load(Ordering::Relaxed) {
            true => Err(Failure::Interrupted),
            false => Ok(()),
        }
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        for node in 0..self.processes.len() {
            self.kill(node);
        }
        remove(&self.home);
    }
}

fn remove(home: &Path) {
    if let Err(error) = fs::remove_dir_all(home) {
        let _ = writeln!(io::stderr(), "cannot remove {}: {error}", home.display());
    }
}

/// Consecutive ports that are free, also those for HTTP.
fn free_ports(count: usize) -> Result<Vec<u16>, Failure> {
    let is_free =
        |port: u16| TcpListener::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, port))).is_ok();
    let ports = |first: u16| first..first + count as u16;
    let mut firsts = PORTS.step_by(10);
    let first =
        firsts.find(|&first| ports(first).all(|port| is_free(port) && is_free(port + HTTP_OFFSET)));
    match first {
        Some(first) => Ok(ports(first).collect()),
        None => Err(Failure::Error(
            "all ports from 8001 to 8093 are taken".to_owned(),
        )),
    }
}
