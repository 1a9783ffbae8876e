use chinwag_tokio::{View, message, service};

#[message(name = "hello")]
struct Hello;

struct Greeter;

#[service]
impl Greeter {}

#[service(name = "greeter")]
impl Greeter {
    #[method(name = "a")]
    fn not_async(&self) {}
    #[method(name = "b")]
    async fn borrowed(&self, _: &str) {}
    async fn exclusive(&mut self, _: View<Hello>) {}
    async fn owned(&self, _: Hello) {}
    async fn nameless(&self) {}
    async fn two(&self, _: View<Hello>, _: View<Hello>) {}
    #[method(one_way)]
    async fn answers(&self, _: View<Hello>) -> u64 {
        0
    }
    #[method(serial)]
    async fn in_turns(&self, _: View<Hello>) {}
    async fn first(&self, _: View<Hello>) {}
    async fn second(&self, _: View<Hello>) {}
    #[method(name = "c", subscription)]
    async fn without_chunks(&self) {}
}

fn main() {}
