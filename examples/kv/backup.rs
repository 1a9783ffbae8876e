//! Backups of the store in files.

use std::error::Error;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use blocking::{Unblock, unblock};
use chinwag::Consistency;
use chinwag::store::Store;
use tempfile::NamedTempFile;

type Failure = Box<dyn Error + Send + Sync>;

/// Exports to the new file `path`, which only its owner may read. The file gets its name once it is
/// complete and durable. Returns the number of documents.
pub(super) async fn export(store: &Store, path: PathBuf) -> Result<u64, Failure> {
    let folder = std::path::absolute(&path)?.parent().map(Path::to_owned).ok_or("it is no file")?;
    let within = folder.clone();
    let mut output = Unblock::new(unblock(|| NamedTempFile::new_in(within)).await?);
    let documents = store.export(&mut output).await?;
    let file = output.into_inner().await;
    let save = move || -> io::Result<()> {
        file.as_file().sync_all()?;
        file.persist_noclobber(path)?;
        if cfg!(unix) { File::open(folder)?.sync_all() } else { Ok(()) }
    };
    unblock(save).await?;
    Ok(documents)
}

/// Imports the file `path`, and returns the number of documents.
pub(super) async fn import(
    store: &Store,
    path: PathBuf,
    level: Consistency,
) -> Result<u64, Failure> {
    let input = Unblock::new(unblock(|| File::open(path)).await?);
    let imported = store.import(input, level).await?;
    match imported.superseded {
        0 => Ok(imported.documents),
        count => Err(format!("newer writes have replaced {count} of its documents").into()),
    }
}
