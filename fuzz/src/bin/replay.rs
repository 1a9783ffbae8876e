//! `replay TARGET FILE...` runs inputs of one target without a fuzzer, and panics if one fails.
//! Some targets print each step.

use std::error::Error;

use chinwag_fuzz::{IS_VERBOSE, TARGETS};

fn main() -> Result<(), Box<dyn Error>> {
    let mut args = std::env::args().skip(1);
    let name = args.next().unwrap_or_default();
    let (_, run) =
        TARGETS.iter().find(|(target, _)| *target == name).ok_or("replay TARGET FILE...")?;
    IS_VERBOSE.store(true, std::sync::atomic::Ordering::Relaxed);
    for file in args {
        run(&std::fs::read(&file)?);
    }
    Ok(())
}
