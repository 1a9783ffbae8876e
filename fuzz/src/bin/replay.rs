//! `replay TARGET INPUT...` runs inputs of one target without a fuzzer, and panics if one fails.
//! An input is a name in `crashes/TARGET.hex`, or else a file. Some targets print each step.

use std::error::Error;
use std::fs;
use std::path::Path;

use chinwag_fuzz::{IS_VERBOSE, TARGETS, kept};

fn main() -> Result<(), Box<dyn Error>> {
    let mut args = std::env::args().skip(1);
    let name = args.next().unwrap_or_default();
    let (_, run) =
        TARGETS.iter().find(|(target, _)| *target == name).ok_or("replay TARGET INPUT...")?;
    let crashes = kept::crashes(Path::new(env!("CARGO_MANIFEST_DIR")), &name)?;
    IS_VERBOSE.store(true, std::sync::atomic::Ordering::Relaxed);
    for input in args {
        let bytes = match crashes.iter().find(|crash| crash.name.as_ref() == Some(&input)) {
            Some(crash) => crash.bytes.clone(),
            None => fs::read(&input).map_err(|error| {
                format!("{input} is neither a kept crash of {name} nor a readable file: {error}")
            })?,
        };
        run(&bytes);
    }
    Ok(())
}
