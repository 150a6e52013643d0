//! Users, passwords and logins.

pub mod lockout;
pub mod login;
pub mod logins;
pub mod passwords;
pub mod permit;
pub mod users;
