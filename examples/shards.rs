//! A sharded cache over HTTP: `cargo run --example shards -- examples/shards.toml`.

fn main() -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    chinwag_examples::shards::main()
}
