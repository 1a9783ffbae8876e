//! The example `custom_driver` as a binary, whose path cargo gives to the tests.

#[path = "../../custom_driver.rs"]
mod custom_driver;

fn main() -> std::process::ExitCode {
    custom_driver::main()
}
