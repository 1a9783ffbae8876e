use chinwag_tokio::{Incoming as Chunks, message, service};

#[message]
struct Item;

struct Shop;

#[service(name = "shop")]
impl Shop {
    #[method(name = "borrow")]
    async fn borrow(&self, _: &Item) {}

    #[method(name = "upload")]
    async fn upload(&self, _: Chunks<Item>) {}

    #[method(name = "save")]
    async fn save(&self, _: u8, _: std::path::PathBuf) {}

    #[method(name = "parse")]
    async fn parse(&self) -> Result<u8, std::num::ParseIntError> {
        "1".parse()
    }
}

fn main() {}
