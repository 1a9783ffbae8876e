//! The example `chat`.

#[path = "../../examples/chat.rs"]
#[allow(dead_code, reason = "its `main` needs a terminal")]
mod example;

use std::sync::{Arc, Mutex};

use chinwag::Node;
use chinwag_sim::{check, secs};
use tokio::sync::mpsc::{Sender, channel};

use crate::cluster::lock;

/// One person's keyboard and screen.
#[derive(Clone)]
struct Terminal {
    keys: Sender<String>,
    screen: Arc<Mutex<Vec<String>>>,
}

impl Terminal {
    fn open(node: &Node, name: &'static str) -> Self {
        let ((keys, typed), screen) = (channel(4), Arc::<Mutex<Vec<_>>>::default());
        let (own, shown) = (node.clone(), screen.clone());
        node.spawn(async move {
            let show = |line| lock(&shown).push(line);
            example::chat(&own, name, typed, show).await.expect("the chat works");
            own.leave().await.expect("it leaves");
        });
        Self { keys, screen }
    }

    fn new_lines(&self) -> Vec<String> {
        std::mem::take(&mut lock(&self.screen))
    }
}

#[test]
fn people_hear_their_room_and_see_who_comes_and_goes() {
    check(0..3, |world| async move {
        let nodes = world.cluster(4, |_: &Node| Ok::<(), String>(())).await;
        let names = ["ada", "bob", "cy", "dee"];
        let [ada, bob, cy, dee] = [0, 1, 2, 3].map(|at| Terminal::open(&nodes[at], names[at]));
        let enter = async |terminal: &Terminal, line: &str| {
            terminal.keys.send(line.into()).await.expect("the chat reads");
            world.run_for(secs(1)).await;
        };
        world.run_for(secs(2)).await;
        let mut present = ada.new_lines();
        present.sort();
        assert_eq!(present, names.map(|name| format!("* {name} is here")));

        enter(&cy, "/join attic").await;
        cy.new_lines();
        enter(&bob, "hello").await;
        enter(&cy, "anybody?").await;
        assert_eq!(ada.new_lines(), ["* cy left", "bob: hello"]);
        assert_eq!(cy.new_lines(), ["cy: anybody?"]);

        drop(dee);
        world.run_for(secs(1)).await;
        assert_eq!(ada.new_lines(), ["* dee left"]);
        world.now_goes_wrong().kill(1);
        world.run_for(secs(1)).await;
        let mut lines = ada.new_lines();
        lines.sort();
        lines.dedup();
        assert_eq!(lines, ["* bob left", "* some lines may be missing"]);
        enter(&ada, "/who").await;
        assert_eq!(ada.new_lines(), ["* attic has cy", "* lobby has ada"]);
    });
}

#[test]
fn a_newcomer_is_not_warned_of_the_lines_before_it_came() {
    check(0..3, |world| async move {
        let open = |node: Node| async move { Ok::<_, String>(Terminal::open(&node, "someone")) };
        let (_, terminals) = world.cluster_of(3, open).await;
        let terminal = |host| terminals.get(host).expect("it runs");
        world.run_for(secs(2)).await;
        world.now_goes_wrong().lasting(secs(5)).kill(2);
        for host in 0..2 {
            terminal(host).keys.send("hello".into()).await.expect("the chat reads");
        }
        world.run_for(secs(15)).await;
        assert_eq!(terminal(2).new_lines(), ["* someone is here"; 3]);
    });
}
