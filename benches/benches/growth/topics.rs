//! Topics.

use chinwag_share::{Item, Subscription, Topics, TopicsExtension};
use chinwag_sim::{World, secs};
use chinwag_tokio::Node;

use crate::trial::{Meter, Outcome, PATIENCE, Trial, cluster, spawn_all};

const TOPIC: &str = "news";

/// A cluster of three nodes, and the handles of two.
struct Cluster {
    publisher: Topics,
    subscriber: Topics,
    _nodes: Vec<Node>,
}

impl Cluster {
    async fn start() -> Outcome<Self> {
        let nodes = cluster(3).await?;
        let extension = || TopicsExtension::new().timeout(PATIENCE);
        let publisher = nodes[0].add_extension(extension()).await?;
        let subscriber = nodes[1].add_extension(extension()).await?;
        nodes[2].add_extension(extension()).await?;
        for topics in [&publisher, &subscriber] {
            topics.ready().await?;
        }
        Ok(Self { publisher, subscriber, _nodes: nodes })
    }

    /// Subscribes to each of `topics` in a task of its own.
    async fn subscribe(&self, topics: &[String]) -> Outcome<Vec<Subscription<u64>>> {
        let tasks = topics.iter().cloned().map(|topic| {
            let subscriber = self.subscriber.clone();
            async move { Ok(subscriber.subscribe(topic).await?) }
        });
        spawn_all(tasks).await
    }
}

pub(crate) async fn publish(trial: &Trial) -> Outcome {
    let cluster = Cluster::start().await?;
    let subscriptions = cluster.subscribe(&[TOPIC.into()]).await?;
    deliver(&cluster.publisher, &trial.numbers(trial.size), subscriptions).await
}

pub(crate) async fn fan_out(trial: &Trial) -> Outcome {
    let cluster = Cluster::start().await?;
    let subscriptions = cluster.subscribe(&vec![TOPIC.into(); trial.size]).await?;
    deliver(&cluster.publisher, &trial.numbers(100), subscriptions).await
}

pub(crate) async fn spread(trial: &Trial, world: &World) -> Outcome {
    let boot = async |node: chinwag::Node| node.add_extension(TopicsExtension::new()).await;
    let (_, handles) = world.cluster_of(trial.size, boot).await;
    let handles = Vec::from_iter((0..).map_while(|host| handles.get(host)));
    world.run_for(secs(2)).await;
    let mut subscriptions = Vec::new();
    for topics in &handles {
        subscriptions.push(topics.subscribe(TOPIC).await?);
    }
    deliver(&handles[0], &trial.numbers(100), subscriptions).await
}

/// Measures the way of `messages` to all `subscriptions`, in groups that fit into any queue.
async fn deliver(
    publisher: &Topics,
    messages: &[u64],
    mut subscriptions: Vec<Subscription<u64>>,
) -> Outcome {
    let meter = Meter::start();
    for group in messages.chunks(1_000) {
        for message in group {
            publisher.publish(TOPIC, message).await?;
        }
        for subscription in &mut subscriptions {
            receive(subscription, group.len()).await?;
        }
    }
    Ok(meter.stop())
}

pub(crate) async fn subscribe_at_once(trial: &Trial) -> Outcome {
    let cluster = Cluster::start().await?;
    let topics = trial.keys(trial.size);

    let meter = Meter::start();
    cluster.subscribe(&topics).await?;
    Ok(meter.stop())
}

pub(crate) async fn publish_to_each(trial: &Trial) -> Outcome {
    let cluster = Cluster::start().await?;
    let topics = trial.keys(trial.size);
    let subscriptions = cluster.subscribe(&topics).await?;

    let meter = Meter::start();
    for topic in &topics {
        cluster.publisher.publish(topic, &0_u64).await?;
    }
    for mut subscription in subscriptions {
        receive(&mut subscription, 1).await?;
    }
    Ok(meter.stop())
}

async fn receive(subscription: &mut Subscription<u64>, count: usize) -> Outcome<()> {
    for _ in 0..count {
        if let Item::Gap { reason, .. } = subscription.next().await.ok_or("the node has ended")? {
            return Err(format!("a gap: {reason}").into());
        }
    }
    Ok(())
}
