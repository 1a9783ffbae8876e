//! The example `agent` as a binary, whose path cargo gives to the tests.

#[path = "../../agent/main.rs"]
mod agent;

fn main() -> std::process::ExitCode {
    agent::main()
}
