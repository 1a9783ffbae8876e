//! Checks what a release does with the files that the tree creates, closed and unclosed.
//!
//! Its arguments are a step and a folder. The tree runs `create`. A release then runs `open` if it
//! knows the journal, and otherwise `refuse`.

use std::fs;
use std::path::Path;

use chinwag_openraft::{LogFault, RedbLog};
use chinwag_store::{RedbError, RedbStorage, Storage};

use crate::Outcome;

const NAMES: [&str; 2] = ["closed", "unclosed"];
const MARK: &str = "in the journal";

#[tokio::main]
pub async fn run(args: &[String]) -> Outcome {
    let [step, folder] = args else { return Err("STEP FOLDER".into()) };
    let file = |name: &str, extension| Path::new(folder).join(name).with_extension(extension);
    match step.as_str() {
        "create" => {
            let storage = RedbStorage::open(file("closed", "redb")).await?;
            storage.save_mark("mark", MARK.into()).await?;
            let log = RedbLog::open(file("closed", "raft")).await?;
            for extension in ["redb", "raft"] {
                fs::copy(file("closed", extension), file("unclosed", extension))?;
            }
            log.close().await?;
        }
        "open" => {
            for name in NAMES {
                let storage = RedbStorage::open(file(name, "redb")).await?;
                assert_eq!(storage.load_mark("mark").await?, Some(MARK.into()));
                RedbLog::open(file(name, "raft")).await?.close().await?;
            }
            println!("the release opens files with a journal");
        }
        "refuse" => {
            for name in NAMES {
                assert_refused(&file(name, "redb"), &file(name, "raft")).await;
            }
            println!("the release refuses files with a journal, and leaves them unchanged");
        }
        _ => return Err("create, open or refuse".into()),
    }
    Ok(())
}

async fn assert_refused(store_file: &Path, log_file: &Path) {
    let contents = || [store_file, log_file].map(|it| fs::read(it).expect("it exists"));
    let before = contents();
    let store = RedbStorage::open(store_file).await.expect_err("it has a journal");
    let log = RedbLog::open(log_file).await.expect_err("it has a journal");
    assert!(matches!(store, RedbError::NotAStore), "{store}");
    assert!(matches!(log.fault, LogFault::NotALog), "{log}");
    assert!(contents() == before, "the release has changed a file");
}
