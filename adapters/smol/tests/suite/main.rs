//! smol passes the suite of all runtimes.

mod hosts;

mod on_the_global_executor {
    chinwag_conformance::suite!(crate::hosts::global(false));
}
