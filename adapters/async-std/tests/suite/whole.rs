//! async-std passes the suite of all runtimes with encryption.

mod hosts;

mod encrypted {
    chinwag_conformance::suite!(crate::hosts::host(true));
}
