//! The example `shards` as a binary, whose path cargo gives to the tests.

#[path = "../../shards.rs"]
mod shards;

fn main() -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    shards::main()
}
