use chinwag::raft::RedbLog;
use chinwag::tokio::{Node, stop_signal_or_exit};
use chinwag::{Event, Secret, Watch};

#[tokio::main]
async fn main() -> Result<(), tickets::Error> {
    let id: usize = std::env::args().nth(1).ok_or("give 1, 2 or 3")?.parse()?;
    let addresses = tickets::addresses();
    let own = id.checked_sub(1).and_then(|index| addresses.get(index)).ok_or("give 1, 2 or 3")?;

    let builder = Node::builder(id as u64, own.parse()?).cluster("tickets").seeds(addresses);
    let node = builder.secret(Secret::from_file("tickets.key")?).start().await?;
    node.add_extension(chinwag::admin::Admin::default()).await?;
    let watch = node.watch();
    let leaving = node.leaving();
    node.spawn_critical("events", async move {
        tokio::select! { () = leaving => {}, () = print_events(watch) => {} }
        Ok(())
    });
    let set_up = async {
        let log = RedbLog::open(format!("tickets-{id}.raft")).await?;
        tickets::set_up(&node, log).await
    };
    node.run(set_up, stop_signal_or_exit()?).await?;
    Ok(())
}

async fn print_events(mut watch: Watch) {
    for member in watch.members().members() {
        println!("server {member} joined"); // before the watch began
    }
    while let Some(event) = watch.next().await {
        match event {
            Event::Joined(member) => println!("server {member} joined"),
            Event::Suspected(member) => println!("server {member} is suspected"),
            Event::Recovered(member) => println!("server {member} recovered"),
            Event::Died(member) => println!("server {member} died"),
            Event::Left(member) => println!("server {member} left"),
            _ => {}
        }
    }
}
