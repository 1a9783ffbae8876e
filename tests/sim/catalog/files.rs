//! The parts that the uploads of the manual and of the backup share.

use std::io;

use chinwag_sim::disk::Disk;
use chinwag_tokio::{Code, Status};

pub(super) const PART_LEN: usize = 100;
pub(super) const PART_COUNT: usize = 4;

/// Checks that the uploaded file `name` is complete, if it exists. Returns whether it does.
pub(super) fn verify_upload(disk: &Disk, name: &str) -> io::Result<bool> {
    if !disk.exists(name)? {
        return Ok(false);
    }

    let len = disk.read(name)?.len();
    assert_eq!(len, PART_COUNT * PART_LEN, "only a part of the {name} is there");
    Ok(true)
}

#[expect(clippy::needless_pass_by_value, reason = "it is an argument of `map_err`")]
pub(super) fn disk_error(error: io::Error) -> Status {
    Status::new(Code::AppError, error.to_string())
}

/// A guard that removes the file of an upload that fails or is cancelled.
pub(super) struct Unfinished<'a> {
    pub(super) disk: &'a Disk,
    pub(super) path: Option<&'a str>,
}

impl Drop for Unfinished<'_> {
    fn drop(&mut self) {
        if let Some(path) = self.path {
            _ = self.disk.remove_file(path);
        }
    }
}
