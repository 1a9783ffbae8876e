//! The life cycle that a node shares with all its extensions: readiness, the leave, and the end.

mod endings;
