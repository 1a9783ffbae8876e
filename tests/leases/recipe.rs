//! `deploy/kubernetes-leases.yaml`: a simulated cluster with the recipe's sizes, ids and voters is
//! updated as its two workloads prescribe, and loses nothing.

use chinwag_leases::Leases;
use chinwag_sim::{check, secs};
use serde_json::Value;

use crate::caller::Caller;

/// Returns the value of the variable `name` in the pods of `workload`.
fn variable<'a>(workload: &'a Value, name: &str) -> &'a Value {
    let variables = workload["spec"]["template"]["spec"]["containers"][0]["env"].as_array();
    let found = variables.and_then(|all| all.iter().find(|it| it["name"] == name));
    found.unwrap_or_else(|| panic!("{name} is not set"))
}

#[test]
#[ignore = "slow"]
fn the_voters_and_the_workers_of_the_recipe_are_updated_without_a_loss() {
    let text = include_str!("../../deploy/kubernetes-leases.yaml");
    let documents: Vec<Value> = serde_saphyr::from_multiple(text).expect("YAML");
    let of_kind = |kind: &str| documents.iter().find(|it| it["kind"] == kind).expect("it is there");
    let (service, set, deployment) =
        (of_kind("Service"), of_kind("StatefulSet"), of_kind("Deployment"));
    let number = |value: &Value| u32::try_from(value.as_u64().expect("a number")).expect("small");
    let (voters, workers) =
        (number(&set["spec"]["replicas"]), number(&deployment["spec"]["replicas"]));

    // The simulator gives the node on host 0 the id 1.
    assert_eq!(set["spec"]["ordinals"]["start"], 1);
    assert!(variable(set, "NODE_ID")["valueFrom"].to_string().contains("pod-index"));
    let listed = variable(set, "VOTERS")["value"].as_str().expect("text").split(',');
    let listed: Vec<u64> = listed.map(|id| id.parse().expect("an id")).collect();
    assert_eq!(listed, Vec::from_iter(1..=u64::from(voters)));
    // A voter is ready only with a majority, so none may wait for another one to start.
    assert_eq!(set["spec"]["podManagementPolicy"], "Parallel");
    assert_eq!(service["spec"]["publishNotReadyAddresses"], true);
    assert_eq!(service["spec"]["selector"], set["spec"]["selector"]["matchLabels"]);
    let pod = &set["spec"]["template"]["metadata"];
    assert_eq!(service["spec"]["selector"], serde_json::json!({ "app": pod["labels"]["app"] }));
    assert!(pod["labels"]["job"].is_string());
    assert_eq!(of_kind("PodDisruptionBudget")["spec"]["selector"], set["spec"]["selector"]);
    assert_eq!(deployment["spec"]["strategy"]["rollingUpdate"]["maxUnavailable"], 0);
    for workload in [set, deployment] {
        let own = &workload["spec"]["template"]["metadata"];
        assert_eq!(own["labels"]["job"], pod["labels"]["job"]);
        assert_eq!(own["annotations"]["prometheus.io/scrape"], "true");
        assert_eq!(variable(workload, "VOTERS"), variable(set, "VOTERS"));
        let pod = &workload["spec"]["template"]["spec"];
        assert_eq!(variable(workload, "SECRET_FILE")["value"], "/etc/chinwag/cluster.key");
        assert_eq!(pod["containers"][0]["volumeMounts"][0]["mountPath"], "/etc/chinwag");
        assert_eq!(pod["volumes"][0]["secret"]["defaultMode"], 0o440);
        let seeds = variable(workload, "SEEDS")["value"].as_str().expect("text");
        assert_eq!(seeds.split(':').next(), service["metadata"]["name"].as_str());
    }

    check(0..1, move |world| {
        let listed = listed.clone();
        async move {
            world.spare_hosts(workers as usize);
            let count = voters + workers;
            let mut caller = Caller::with(&world, count as usize, Leases::voters(listed)).await;
            // A worker's replacement has a new id, and is ready before the old pod stops.
            for old in voters..count {
                caller.start(old + workers).await;
                caller.stop(old).await;
                caller.round(0).await;
            }
            for voter in (0..voters).rev() {
                caller.stop(voter).await;
                caller.round(count).await;
                caller.start(voter).await;
            }
            caller.run(count, secs(3)).await;
            caller.assert_holders(&Vec::from_iter((0..voters).chain(count..count + workers)));
        }
    });
}
