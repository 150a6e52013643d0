//! The options for the Unix socket.

use super::values::Values;

/// The Unix socket of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnixSocket {
    /// Its path.
    pub path: String,
    /// Its file mode; `None`: by the umask.
    pub mode: Option<u32>,
    /// The name of its group; `None`: that of the process.
    pub group: Option<String>,
}

pub(super) fn read(values: &Values) -> Result<Option<UnixSocket>, (&'static str, String)> {
    let mode = match values.get("unix-socket-perm") {
        "" => None,
        text => match u32::from_str_radix(text, 8) {
            Ok(mode @ 0..=0o777) => Some(mode),
            _ => {
                let reason = "argument must be a file mode from 0 to 777, for example 770";
                return Err(("unix-socket-perm", reason.to_owned()));
            }
        },
    };
    let path = Some(values.get("unix-socket")).filter(|path| !path.is_empty());
    Ok(path.map(|path| UnixSocket {
        path: path.to_owned(),
        mode,
        group: Some(values.get("unix-socket-group").to_owned()).filter(|it| !it.is_empty()),
    }))
}
