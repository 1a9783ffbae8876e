use chinwag_tokio::message;
use chinwag_tokio::messages::{Message, Method};

#[message]
struct Price(u64);

impl Message for Price {
    type Reply = ();
    const NAME: &'static str = "price";
}

struct Quote;

impl Method for Quote {
    type Request = u64;
    type Reply = f64;
    const NAME: &'static str = "quote";
}

fn main() {}
