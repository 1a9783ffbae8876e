//! The extensions on sockets, between two runtimes.

use std::assert_matches;
use std::time::Duration;

use chinwag_share::{Item, RegistryExtension, TopicsExtension};

#[tokio::test]
async fn nodes_on_tokio_and_smol_share_entries_and_messages()
-> Result<(), Box<dyn std::error::Error>> {
    let config = chinwag::Config { pause_forgiven: Duration::from_mins(1), ..Default::default() };
    let one = chinwag_tokio::Node::builder(1, "127.0.0.1:0".parse()?);
    let one = one.config(config.clone()).start().await?;
    let two = chinwag_smol::Node::builder(2, "127.0.0.1:0".parse()?);
    let two = two.config(config).seeds([one.local_addr().to_string()]).start().await?;
    let mut handles = Vec::new();
    for node in [&*one, &*two] {
        node.wait_for(|view| view.live() == 2, Duration::from_mins(1)).await?;
        let registry = node.add_extension(RegistryExtension::new()).await?;
        registry.set("k", "")?;
        let topics = node.add_extension(TopicsExtension::new()).await?;
        handles.push((registry, topics.subscribe::<u64>("t").await?, topics));
    }
    for (registry, _, topics) in &handles {
        registry.ready().await?;
        assert_eq!(registry.get("k").len(), 2);
        topics.ready().await?;
        topics.publish("t", &7_u64).await?;
    }
    for (_, numbers, _) in &mut handles {
        for _ in 0..2 {
            assert_matches!(numbers.next().await, Some(Item::Message { body, .. }) if *body == 7);
        }
    }
    Ok(())
}
