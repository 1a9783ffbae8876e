//! A selector and a level that a program reads from its settings.

use chinwag::Consistency;
use chinwag::select::{
    Nearest, NodeSelector, Picks, PowerOfTwo, Rendezvous, SelectError, Spread, Topology,
};

use super::*;

#[test]
fn a_boxed_selector_forwards_every_method() {
    let selectors: [fn() -> Box<dyn NodeSelector>; 4] = [
        || Box::new(Spread),
        || Box::new(Nearest),
        || Box::new(PowerOfTwo::new(0)),
        || Box::new(Rendezvous::new(b"key")),
    ];
    let describe = |selector: &dyn NodeSelector| {
        let members = [(2, "a"), (3, "b"), (4, "b")].map(|(id, name)| (NodeId::new(id), name));
        let topology = Topology::new(1, NodeId::new(1), "a", members);
        let mut picks = Picks::new();
        selector.select(&topology, Consistency::Two, &mut picks).expect("there are three");
        (picks, selector.allows_ejection(), selector.preference())
    };
    for selector in selectors {
        assert_eq!(describe(&selector()), describe(&*selector()));
    }
}

/// Programs may have such an impl, which one for every box would conflict with.
impl NodeSelector for Box<Only> {
    fn select(
        &self,
        on: &Topology,
        level: Consistency,
        out: &mut Picks,
    ) -> Result<(), SelectError> {
        (**self).select(on, level, out)
    }
}

#[test]
fn a_node_and_a_client_take_a_boxed_selector() {
    check(0..1, |world| async move {
        let only = |id| -> Box<dyn NodeSelector> { Box::new(Only(id)) };
        let configure = move |builder: Builder<OnRuntime>, _| builder.selector(only(3));
        let (nodes, _) = cluster_of(&world, 3, Config::lan(), configure).await;
        let client = nodes[0].balanced();
        assert_eq!(server(&client).await.map(NodeId::get), Ok(3));
        assert_eq!(server(&client.selector(only(2))).await.map(NodeId::get), Ok(2));
    });
}

#[test]
fn a_level_is_read_from_its_name() {
    let names = ["none", "one", "two", "three", "quorum", "local_quorum", "each_quorum", "all"];
    for (level, name) in Consistency::EVERY.into_iter().zip(names) {
        assert_eq!(serde_json::to_value(level).expect("written"), name);
        for text in [name.to_uppercase(), name.replace('_', "-"), format!("{level:?}")] {
            assert_eq!(text.parse(), Ok(level));
            assert_eq!(serde_json::from_value::<Consistency>(text.into()).expect("read"), level);
        }
    }
}

#[test]
fn a_wrong_level_is_named_in_its_error() {
    for text in ["", "1", "quorum ", "majority", "ｏne"] {
        let parsed = text.parse::<Consistency>().expect_err("no level").to_string();
        assert!(
            parsed.contains(&format!("{text:?}")) && parsed.contains("each_quorum"),
            "{parsed}"
        );
        let read = serde_json::from_value::<Consistency>(text.into()).expect_err("no level");
        assert_eq!(read.to_string(), parsed);
    }
}
