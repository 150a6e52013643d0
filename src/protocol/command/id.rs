//! The names of the commands in code.

/// Takes the names from the rows of the command table.
macro_rules! define_ids {
    ([$($id:ident $(($parser:path))? $name:literal $arity:literal [$($flag:ident)*] $keys:ident $group:ident
        $since:literal $facts:tt $complexity:literal $syntax:literal $summary:literal,)+]) => {
        /// Every command and subcommand: the name of its row in code, and its position in the table.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
        #[repr(u16)]
        pub enum CommandId {
            $(#[doc = $summary] $id,)+
        }
    };
}

all_commands! { define_ids }

/// Takes the names of the commands that are not on keys from their rows.
macro_rules! define_server_ids {
    ([$($id:ident $name:literal $arity:literal [$($flag:ident)*] $keys:ident $group:ident
        $since:literal $facts:tt $complexity:literal $syntax:literal $summary:literal,)+]) => {
        /// The commands that are not on keys. The server has a handler for each.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum ServerCommandId {
            $(#[doc = $summary] $id,)+
        }

        impl CommandId {
            /// The same command, if it is not on keys.
            pub fn server_command(self) -> Option<ServerCommandId> {
                match self {
                    $(CommandId::$id => Some(ServerCommandId::$id),)+
                    _ => None,
                }
            }
        }
    };
}

connection_commands! { [] server_commands scripting_commands cluster_commands define_server_ids }
