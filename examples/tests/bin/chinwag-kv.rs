//! The example `kv` as a binary, whose path cargo gives to the tests.

#[path = "../../kv/main.rs"]
mod kv;

fn main() -> std::process::ExitCode {
    kv::main()
}
