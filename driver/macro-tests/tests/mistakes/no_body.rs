use chinwag_tokio::messages::{Layouts, Method};

#[derive(serde::Serialize, serde::Deserialize)]
struct Query;

struct Find;

impl Method for Find {
    type Request = Query;
    type Reply = ();
    const NAME: &'static str = "find";
    const LAYOUTS: Layouts = Layouts::NONE;
}

fn main() {}
