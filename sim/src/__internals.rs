//! The internals that the laboratory (`chinwag-lab`), the tests of chinwag itself and the macro
//! `simulate_system!` use. Any release may change them.

pub mod base {
    pub use crate::base::*;
}

pub mod checker {
    pub use crate::checker::*;
}

pub mod fault {
    pub use crate::fault::conditions::{Conditions, POWER_CUT};
    pub use crate::fault::families::{FAMILIES, ODD_FAMILIES};
    pub use crate::fault::odd::{Impostor, Return};
    pub use crate::fault::plan::{Plan, Timed};
    pub use crate::fault::weaker::weaker;

    pub mod swarm {
        pub use crate::fault::swarm::*;
    }

    pub mod text {
        pub use crate::fault::text::*;
    }
}

pub mod network {
    pub use crate::network::*;
}

pub mod node {
    pub use crate::node::*;
}
