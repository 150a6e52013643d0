//! Users, passwords and logins.

pub mod lockout;
pub mod login;
pub mod logins;
mod nodes;
pub mod passwords;
pub mod permit;
pub mod users;
