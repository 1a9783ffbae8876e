//! async-std passes the suite of all runtimes.

mod hosts;
mod mixed;

mod in_clear {
    chinwag_conformance::suite!(crate::hosts::host(false));
}

mod encrypted {
    chinwag_conformance::suite!(ignore = "slow", crate::hosts::host(true));
}
