//! Notifications to the service manager, as sd_notify(3) describes them.

use std::ffi::OsStr;
use std::io;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// Sends a state such as `READY=1`. Without a service manager, this has no effect.
pub fn notify(state: &str) {
    let socket = std::env::var_os("NOTIFY_SOCKET").filter(|it| !it.is_empty());
    if let Some(Err(error)) = socket.map(|socket| send(&socket, state)) {
        log::warn!("cannot notify systemd of {state}: {error}");
    }
}

fn send(name: &OsStr, state: &str) -> io::Result<()> {
    let address = match name.as_encoded_bytes() {
        #[cfg(target_os = "linux")]
        [b'@', name @ ..] => {
            <SocketAddr as std::os::linux::net::SocketAddrExt>::from_abstract_name(name)?
        }
        _ => SocketAddr::from_pathname(name)?,
    };
    let socket = UnixDatagram::unbound()?;
    socket.set_nonblocking(true)?;
    let message = format!("{state}\n");
    socket.send_to_addr(message.as_bytes(), &address).map(drop)
}
