use chinwag_tokio::codec::Json;
use chinwag_tokio::service;

struct Cache<T>(T);

#[service(name = "cache")]
impl<T: Clone + Send + Sync + 'static> Cache<T> {
    #[method(name = "put")]
    async fn put(&self, _: Json<T>) {}

    #[method(name = "get")]
    async fn get(&self) -> Json<T> {
        Json::new(self.0.clone())
    }
}

#[service(name = "queue")]
trait Queue<T> {
    #[method(name = "push")]
    async fn push(&self, item: Json<T>);
}

fn main() {}
