//! Users, passwords and logins.

pub mod login;
pub mod passwords;
pub mod users;
