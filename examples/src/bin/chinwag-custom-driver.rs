//! The example `custom_driver` as a binary, whose path cargo gives to the tests.

use std::error::Error;

#[path = "../../custom_driver.rs"]
mod custom_driver;

fn main() -> Result<(), Box<dyn Error>> {
    custom_driver::main()
}
