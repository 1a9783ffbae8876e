//! Checks that a release refuses files with a journal, and does not change them.
//!
//! Its argument is a folder. Built against the tree, it creates the files there. Built against a
//! release without the journal, it tries to open them.

use std::error::Error;
use std::fs;
use std::path::PathBuf;

use chinwag_openraft::{LogFault, RedbLog};
use chinwag_store::{RedbError, RedbStorage, Storage};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let folder = PathBuf::from(std::env::args_os().nth(1).ok_or("FOLDER")?);
    let file = |name: &str, extension| folder.join(name).with_extension(extension);
    if cfg!(feature = "journal") {
        let storage = RedbStorage::open(file("closed", "redb")).await?;
        storage.save_mark("mark", "in the journal".into()).await?;
        let log = RedbLog::open(file("closed", "raft")).await?;
        for extension in ["redb", "raft"] {
            fs::copy(file("closed", extension), file("unclosed", extension))?;
        }
        return Ok(log.close().await?);
    }
    for name in ["closed", "unclosed"] {
        let contents = || ["redb", "raft"].map(|it| fs::read(file(name, it)).expect("it exists"));
        let before = contents();
        let store = RedbStorage::open(file(name, "redb")).await.expect_err("it has a journal");
        let log = RedbLog::open(file(name, "raft")).await.expect_err("it has a journal");
        assert!(matches!(store, RedbError::NotAStore), "{store}");
        assert!(matches!(log.fault, LogFault::NotALog), "{log}");
        assert!(contents() == before, "the release has changed a file");
    }
    println!("the release refuses files with a journal, and leaves them unchanged");
    Ok(())
}
