//! The lines of a report about failed calls.

use chinwag_sim::{Process, Supervisor, World, millis, secs};
use chinwag_tests::reports::{assert_says, report};
use chinwag_tokio::Node;

use super::super::supervised::{Result, start_node};
use super::TillClient;

/// Runs a node without services, whose id has about 20 digits.
async fn main(process: Process<Node>) -> Result<()> {
    process.ready(start_node().await?);
    std::future::pending().await
}

#[test]
fn a_report_names_hosts_and_folds_the_retries_of_a_call() {
    let text = report(0..1, async |world: World| {
        let nodes = world.processes(4, Supervisor::default(), main).await;
        world.calm().converges_within(secs(60)).await;
        let node = |host| nodes.get(host).expect("it runs");
        let tills = [1, 2, 3].map(|host| node(0).client(node(host).id()).timeout(millis(100)));
        let tills = tills.map(TillClient);
        tills[0].pay().await.expect_err("the service is missing");

        world.now_goes_wrong().kill(2);
        world.now_goes_wrong().kill(3);
        world.run_for(millis(1)).await;
        for _ in 0..20 {
            tills[1].pay().await.expect_err("the host is down");
            tills[2].pay().await.expect_err("the host is down");
            world.run_for(millis(50)).await;
        }
        // This fails only with both kills, so shrinking keeps them.
        assert!((2..4).any(|host| nodes.get(host).is_some()), "list the calls");
    });

    let lines = Vec::from_iter(text.lines().filter(|line| line.contains(" calls till.pay ")));
    assert_says(lines[0], &["on host 1: UnknownService"]);
    assert_says(&text, &["till.pay on host 2: ", "till.pay on host 3: ", "repeats not shown"]);
    for (position, line) in lines.iter().enumerate() {
        let mut numbers = line.split(|letter: char| !letter.is_ascii_digit());
        assert!(numbers.all(|number| number.len() < 10), "an id is shown: {line}");

        let (_, call) = line.split_once(" calls ").expect("it was selected");
        let call = call.split(" (repeats").next().expect("a text");
        let is_repeated = lines[..position].iter().any(|earlier| earlier.contains(call));
        assert!(!is_repeated, "a repeat is shown:\n{text}");
    }
}
