use std::collections::BTreeMap;

use chinwag_tokio::rkyv::with::AsBox;
use chinwag_tokio::{Layout, rkyv};

type Offsets = Vec<isize>;

#[derive(rkyv::Archive, rkyv::Serialize)]
#[rkyv(crate = rkyv, derive(Layout))]
struct File {
    len: usize,
    holes: Offsets,
    #[rkyv(with = AsBox)]
    blocks: usize,
}

#[derive(rkyv::Archive, rkyv::Serialize)]
#[rkyv(crate = rkyv, derive(Layout))]
enum Listing<T> {
    Files(Vec<(File, Option<usize>)>),
    Other(BTreeMap<usize, T>),
}

fn main() {}
