//! The Unix socket of `--unix-socket`: a file through which clients of the same machine connect.
//!
//! The file stays when a process is killed. The next one replaces it if no process listens there any more.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileTypeExt, PermissionsExt, chown};
use std::os::unix::net::{UnixListener, UnixStream};

use nix::unistd::Group;
use socket2::{Domain, SockAddr, Socket, Type};

use crate::config::unix_socket::UnixSocket;

/// Listens on a Unix socket.
///
/// # Errors
/// Another process listens there, the file is no socket, or it cannot be created.
pub fn listen(unix: &UnixSocket, backlog: u32) -> io::Result<UnixListener> {
    let path = unix.path.as_str();
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    let address = SockAddr::unix(path)?;
    match socket.bind(&address) {
        Err(error) if error.kind() == ErrorKind::AddrInUse => {
            remove_stale(path)?;
            socket.bind(&address)?;
        }
        bound => bound?,
    }
    if let Some(name) = &unix.group {
        let group = Group::from_name(name)?;
        let group = group.ok_or_else(|| io::Error::other(format!("there is no group {name}")))?;
        chown(path, None, Some(group.gid.as_raw()))?;
    }
    if let Some(mode) = unix.mode {
        fs::set_permissions(path, Permissions::from_mode(mode))?;
    }
    socket.listen(i32::try_from(backlog).unwrap_or(i32::MAX))?;
    Ok(OwnedFd::from(socket).into())
}

/// Removes the file of a process that has ended.
fn remove_stale(path: &str) -> io::Result<()> {
    if !fs::symlink_metadata(path)?.file_type().is_socket() {
        return Err(io::Error::other("the file exists and is no socket"));
    }
    match UnixStream::connect(path) {
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => fs::remove_file(path),
        Err(error) => Err(error),
        Ok(_) => Err(io::Error::other("another process listens there")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_socket_of_an_ended_process_is_replaced() {
        let path = std::env::temp_dir().join(format!("marline-socket-{}", std::process::id()));
        let path = path.to_str().expect("readable");
        let _ = fs::remove_file(path);
        let listen = |mode| {
            let path = path.to_owned();
            listen(
                &UnixSocket {
                    path,
                    mode,
                    group: None,
                },
                5,
            )
        };
        let first = listen(Some(0o600)).expect("a new file");
        let mode = fs::metadata(path).expect("a file").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let in_use = listen(None).expect_err("a process listens");
        assert_eq!(in_use.to_string(), "another process listens there");
        drop(first);
        drop(listen(None).expect("no process listens"));
        fs::remove_file(path).expect("a file");
        fs::write(path, "data").expect("a file");
        let no_socket = listen(None).expect_err("a file with data");
        assert_eq!(no_socket.to_string(), "the file exists and is no socket");
        assert_eq!(fs::read(path).expect("a file"), b"data");
        fs::remove_file(path).expect("a file");
    }
}
