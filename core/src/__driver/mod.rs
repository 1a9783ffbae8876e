//! The items that only chinwag's own crates use: the driver, the simulator, the fuzz targets and
//! the benches. They are not part of the API, and any release can change them.
//!
//! Each module here is named after the module of this crate that defines its items.

mod methods;

pub use methods::{ConnectionExt, MembershipExt, TableExt, TopologyExt};

pub use crate::excerpt::excerpt;

pub mod clock {
    pub use crate::clock::internal::*;
}

pub mod drain {
    pub use crate::drain::*;
}

pub mod endpoint {
    pub use crate::endpoint::internal::*;
}

pub mod guest {
    pub use crate::guest::*;
}

pub mod membership {
    pub use crate::membership::internal::*;
}

pub mod queue {
    pub use crate::queue::*;
}

pub mod rpc {
    pub use crate::rpc::internal::*;

    pub mod channel {
        pub use crate::rpc::channel::*;
    }
}

pub mod select {
    pub use crate::select::internal::*;
}

pub mod wire {
    pub use crate::wire::*;
}
