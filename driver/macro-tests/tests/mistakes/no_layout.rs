use chinwag_tokio::{message, rkyv};

#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
#[rkyv(crate = rkyv)]
struct Item;

#[message]
struct Order {
    item: Item,
}

fn main() {}
