//! Checks that the release opens the files that the tree creates, closed and unclosed.
//!
//! Its arguments are a step and a folder. The tree runs `create`. The release then runs `open`.

use std::fs;
use std::path::Path;

use chinwag_openraft::RedbLog;
use chinwag_store::{RedbStorage, Storage};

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
            println!("the release opens the tree's files");
        }
        _ => return Err("create or open".into()),
    }
    Ok(())
}
