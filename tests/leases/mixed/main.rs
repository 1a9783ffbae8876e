//! The oracle of leases, where each process runs either the present extension or that of release
//! 0.1.3. This crate stands in for `chinwag_leases`, with the few methods that the oracle uses.

extern crate self as chinwag_leases;

#[path = "../oracle/mod.rs"]
mod oracle;

use std::error::Error;

use chinwag::{ClusterExtension, Described, Node, NodeId, View};
use futures_lite::FutureExt as _;

type Outcome<T> = Result<T, Box<dyn Error + Send + Sync>>;

#[derive(Debug)]
enum Either<P, R> {
    Present(P),
    Released(R),
}

use Either::{Present, Released};

/// Evaluates `$then` with `$it` bound to the value in either variant.
macro_rules! either {
    ($value:expr, $it:ident => $then:expr) => {
        match $value {
            Present($it) => $then,
            Released($it) => $then,
        }
    };
}

struct Settings(Vec<u64>);
type Leases = Either<present::Leases, released::Leases>;
type Slots = Either<present::Slots, released::Slots>;

#[derive(Debug)]
struct Lease {
    inner: Either<present::Lease, released::Lease>,
    /// The token that the previous holder has handed over as its state.
    inherited: Option<u64>,
}

impl ClusterExtension for Settings {
    type Output = Leases;
    type Error = Box<dyn Error + Send + Sync>;

    async fn init(self, node: &Node) -> Outcome<Leases> {
        if node.runtime().rng().below(2) == 0 {
            return Ok(Present(node.add_extension(present::Leases::voters(self.0)).await?));
        }
        let leases = node.add_extension(released::Leases::voters(self.0)).await?;
        // The released extension registers no readiness condition, so add one here.
        let (condition, own) = (node.condition("leases"), leases.clone());
        node.spawn(async move { _ = own.ready().await.map(|()| condition.set_ready()) });
        Ok(Released(leases))
    }
}

impl Leases {
    fn voters(voters: Vec<u64>) -> Settings {
        Settings(voters)
    }

    fn spread(&self, name: &str, count: u32) -> Outcome<Slots> {
        Ok(match self {
            Present(leases) => Present(leases.spread(name, count)?),
            Released(leases) => Released(leases.spread(name, count)?),
        })
    }
}

impl Slots {
    async fn next(&self) -> Option<Lease> {
        let inner = match self {
            Present(slots) => Present(slots.next().await?),
            Released(slots) => Released(slots.next().await?),
        };
        Some(Lease { inner, inherited: None })
    }
}

impl Lease {
    fn slot(&self) -> u32 {
        either!(&self.inner, it => it.slot())
    }

    fn token(&self) -> u64 {
        either!(&self.inner, it => it.token())
    }

    fn is_held(&self) -> bool {
        either!(&self.inner, it => it.is_held())
    }

    fn predecessor(&self) -> Option<u64> {
        match &self.inner {
            Present(lease) => lease.predecessor(),
            Released(_) => self.inherited,
        }
    }

    fn ending(&self) -> impl Future<Output = Option<NodeId>> + use<> {
        either!(&self.inner, it => it.ending().boxed())
    }

    fn inherit<B: Described>(&mut self) -> Outcome<Option<View<u64>>> {
        let state = either!(&mut self.inner, it => it.inherit::<u64>()?);
        self.inherited = state.as_ref().map(|token| token.to_native());
        Ok(state)
    }

    async fn hand_over(self, state: &u64) -> Outcome<NodeId> {
        Ok(either!(self.inner, it => it.hand_over(state).await?))
    }
}
