//! The environment variables that `scripts/soak` sets. Without them, every run tests the same.

/// Returns the seed of all random choices, `MARLINE_SEED` or 1, and prints it.
pub(crate) fn seed() -> u64 {
    let text = std::env::var("MARLINE_SEED").unwrap_or_else(|_| "1".to_owned());
    println!("MARLINE_SEED={text}");
    text.parse().expect("MARLINE_SEED is a number")
}

/// Whether `MARLINE_TIMED` is set: the machine is idle, and tests check upper bounds on the wall clock.
pub(crate) fn is_timed() -> bool {
    std::env::var_os("MARLINE_TIMED").is_some()
}
