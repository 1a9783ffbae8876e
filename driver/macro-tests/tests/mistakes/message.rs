use chinwag_tokio::message;

#[message(reply = u64)]
struct NoName;

#[message(name = "")]
struct EmptyName;

#[message(name = "a", replay = u64)]
struct Misspelt;

#[message(name = "b", chunk_len_max = 10)]
struct NoStream;

#[message]
struct Borrowed<'a>(&'a u8);

#[message]
fn function() {}

#[message]
struct Attribute {
    #[layout(renamed = "old")]
    new: u8,
}

fn main() {}
