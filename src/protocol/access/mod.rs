//! Users and their rights: Redis's ACL.
//!
//! ```text
//!   user app on #5e88… ~app:* %R~shared:* &news -@all +@read +set (~log:* -@all +append)
//!        name │ passwords       keys       channels     commands   further selectors
//! ```
//!
//! - [`rule`]: why a rule is rejected; [`selector`]: which commands may be used on which keys and channels.
//! - [`user`]: a user: its passwords and selectors, changed by the rules of `ACL SETUSER`.
//! - [`patterns`]: the keys of a selector.
//! - [`password`]: hashes of passwords.
//! - [`users`]: all users as text, and the effective ones.
//! - [`token`]: tokens (JWT) in place of passwords; [`revoked`]: those that are no longer valid.
//! - [`failures`]: how long an address waits after failed authentications.
//!
//! A user may run a command if one of its selectors allows the command with all its keys and channels.

pub mod failures;
pub mod password;
pub mod patterns;
mod public_keys;
pub mod revoked;
pub mod rule;
pub mod selector;
pub mod token;
pub mod user;
pub mod users;
