//! Two nodes and a store on each runtime: one node calls a service of the other, and reads there
//! what it has written here.

use std::error::Error;
use std::time::Duration;

use chinwag::messages::{Layouts, Message};
use chinwag::server::{Handler, Methods};
use chinwag::store::{MemoryStorage, StoreExtension};
use chinwag::{Config, Consistency, Context, Node, Service, Status, View, rkyv};

#[derive(rkyv::Archive, rkyv::Serialize)]
#[rkyv(crate = rkyv)]
struct Hello {
    name: String,
}

impl Message for Hello {
    type Reply = String;
    const NAME: &'static str = "hello";
    const LAYOUTS: Layouts = Layouts::NONE;
}

struct Greeter;

impl Service for Greeter {
    const NAME: &'static str = "greeter";
    fn methods(methods: &mut Methods<Self>) {
        methods.add::<Hello>();
    }
}

impl Handler<Hello> for Greeter {
    async fn handle(&self, _: &Context, hello: View<Hello>) -> Result<String, Status> {
        Ok(format!("Hello, {}!", hello.name))
    }
}

/// What every program with chinwag does: it adds a service, finds the other member, calls it, and
/// leaves.
async fn story(one: Node, two: Node) -> Result<(), Box<dyn Error>> {
    two.add_service(Greeter)?;
    let stores = [
        one.add_extension(StoreExtension::new(MemoryStorage::new()).replicas_at_least(2)).await?,
        two.add_extension(StoreExtension::new(MemoryStorage::new()).replicas_at_least(2)).await?,
    ];
    for node in [&one, &two] {
        node.wait_for(|view| view.members().len() == 1, Duration::from_secs(30)).await?;
    }
    let reply = one.client::<Greeter>(2).call(&Hello { name: "Ada".into() }).await?;
    assert_eq!(*reply, *"Hello, Ada!");
    stores[0].keyspace("users")?.put(7, "Ada", Consistency::All).await?;
    let user = stores[1].keyspace("users")?.get(7, Consistency::One).await?;
    assert_eq!(user.as_deref(), Some(&b"Ada"[..]));
    two.leave().await?;
    one.leave().await?;
    Ok(())
}

fn addr() -> std::net::SocketAddr {
    ([127, 0, 0, 1], 0).into()
}

/// Runs the story on two nodes of one adapter.
macro_rules! on {
    ($adapter:ident) => {
        async {
            let builder = |id| chinwag::$adapter::Node::builder(id, addr()).cluster("outside");
            let one = builder(1).config(Config::local()).start().await?;
            let seed = one.local_addr().to_string();
            let two = builder(2).config(Config::local()).seeds([seed]).start().await?;
            story(one.into(), two.into()).await
        }
    };
}

fn main() -> Result<(), Box<dyn Error>> {
    let tokio = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    tokio.block_on(on!(tokio))?;
    println!("outside: well on tokio");
    smol::block_on(on!(smol))?;
    println!("outside: well on smol");
    async_std::task::block_on(on!(async_std))?;
    println!("outside: well on async-std");
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use chinwag::conformance::{Host, Story};
    use chinwag::sim::{check, secs};

    use super::{Greeter, Hello};

    /// The service of the program, in the simulator.
    #[test]
    fn the_greeter_answers_through_a_partition() {
        check(0..3, |world| async move {
            let nodes = world.cluster(3, |node: &super::Node| node.add_service(Greeter)).await;
            world.at(secs(5)).lasting(secs(20)).partition([0], [1, 2]);
            world.run_for(secs(60)).await;
            let client = nodes[0].client::<Greeter>(2);
            let reply = client.call(&Hello { name: "Ada".into() }).await.expect("it has healed");
            assert_eq!(*reply, *"Hello, Ada!");
        });
    }

    /// A runtime of the program's own, with one case of the suite.
    #[test]
    fn a_runtime_passes_a_case_of_the_suite() {
        struct OnSmol;
        impl Host for OnSmol {
            fn runtime(&self) -> Arc<dyn chinwag::Runtime> {
                Arc::new(chinwag::smol::Smol::new())
            }
            fn block_on(&self, story: Story<'_>) {
                smol::block_on(story);
            }
        }
        smol::block_on(chinwag::conformance::timers::a_deadline_in_the_past_has_come(&OnSmol));
    }
}
