use std::path::PathBuf;
use std::time::SystemTime;

use chinwag_tokio::with::AsString;
use chinwag_tokio::{View, message, service};

#[message(name = "save", derive(Debug, PartialEq))]
struct Save {
    len: usize,
    path: PathBuf,
}

#[message]
pub enum Change {
    Touched { times: Vec<SystemTime> },
    Moved(#[rkyv(with = AsString)] Option<PathBuf>),
}

struct Files;

#[service(name = "files")]
impl Files {
    async fn save(&self, _: View<Save>) {}
}

fn main() {}
