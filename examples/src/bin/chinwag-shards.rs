//! The example `shards` as a binary, whose path cargo gives to the tests.

#[path = "../../shards.rs"]
mod shards;

fn main() -> std::process::ExitCode {
    shards::main()
}
