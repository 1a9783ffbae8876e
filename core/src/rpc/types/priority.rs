//! [`Priority`]: whether a call yields to the others of its connection (`docs/protocol.md` §5.16).

use core::ops::{Index, IndexMut};

/// The class of a call on its connection. There are exactly two.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Priority {
    /// The class of most calls, and of all one-way messages.
    #[default]
    Normal,
    /// The class of calls that yield. Together they get an eighth of the connection while normal
    /// chunks or large messages wait, and otherwise all of it.
    Background,
}

/// The ways in which a call shares its connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sharing {
    /// The class of the call.
    pub priority: Priority,
    /// Whether the calls of this service may queue at the peer. They then leave as much of the
    /// peer's capacity free as they use, and no call to another service waits behind them
    /// (`docs/protocol.md` §5.12.13).
    pub is_isolated: bool,
}

/// One value for each [`Priority`].
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ByPriority<T> {
    pub(crate) normal: T,
    pub(crate) background: T,
}

impl<T> ByPriority<T> {
    /// Returns the results of `value_of` for both priorities.
    #[inline(always)]
    pub(crate) fn from_fn(value_of: impl Fn(Priority) -> T) -> Self {
        Self { normal: value_of(Priority::Normal), background: value_of(Priority::Background) }
    }
}

impl<T> Index<Priority> for ByPriority<T> {
    type Output = T;

    #[inline(always)]
    fn index(&self, priority: Priority) -> &T {
        match priority {
            Priority::Normal => &self.normal,
            Priority::Background => &self.background,
        }
    }
}

impl<T> IndexMut<Priority> for ByPriority<T> {
    #[inline(always)]
    fn index_mut(&mut self, priority: Priority) -> &mut T {
        match priority {
            Priority::Normal => &mut self.normal,
            Priority::Background => &mut self.background,
        }
    }
}
