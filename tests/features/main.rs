//! Cargo requires a target; see Cargo.toml.

fn main() {}
