//! [`Node`] and [`Guest`] for a specific runtime, which each adapter crate exports as its `Node`
//! and `Guest`. They add one thing: their builders use the caller's current runtime.
//!
//! Code for any runtime, such as a service or an extension, takes a
//! [`&chinwag::Node`](crate::Node). A reference to this module's [`Node`] coerces to that type, and
//! a value converts with `into`. The two types have the same name, so a compiler error shows their
//! paths: "expected `chinwag::Node`, found `on::Node<Tokio>`".

use std::fmt;
use std::marker::PhantomData;
use std::net::SocketAddr;
use std::ops::Deref;

use crate::base::runtime::Ambient;
use crate::node::builder::Builder;
use crate::node::guest::GuestBuilder;
use crate::node::identity::Identity;
use crate::node::{guest, handle};

/// Defines `$name<R>`, a wrapper that dereferences to `$inner` and only adds the runtime marker
/// `R`.
macro_rules! on_runtime {
    ($(#[$doc:meta])* $name:ident, $inner:ty) => {
        $(#[$doc])*
        pub struct $name<R> {
            inner: $inner,
            runtime: PhantomData<fn() -> R>,
        }

        impl<R> Deref for $name<R> {
            type Target = $inner;

            fn deref(&self) -> &$inner {
                &self.inner
            }
        }

        impl<R> Clone for $name<R> {
            fn clone(&self) -> Self {
                self.inner.clone().into()
            }
        }

        impl<R> From<$inner> for $name<R> {
            fn from(inner: $inner) -> Self {
                Self { inner, runtime: PhantomData }
            }
        }

        impl<R> From<$name<R>> for $inner {
            fn from(on: $name<R>) -> Self {
                on.inner
            }
        }

        impl<R> fmt::Debug for $name<R> {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.inner.fmt(f)
            }
        }
    };
}

on_runtime! {
    /// A [`chinwag::Node`](crate::Node) on the runtime `R`. It has all the methods of that type.
    Node, handle::Node
}

on_runtime! {
    /// A [`chinwag::Guest`](crate::Guest) on the runtime `R`. It has all the methods of that type.
    Guest, guest::Guest
}

impl<R: Ambient> Node<R> {
    /// Returns a builder, like [`chinwag::Node::builder`](crate::Node::builder). Finish it with
    /// [`start`](Builder::start).
    pub fn builder(id: impl Into<Identity>, listen: SocketAddr) -> Builder<R> {
        Builder::new(id, listen)
    }

    /// Returns the node whose handler or task calls this, like
    /// [`chinwag::Node::current`](crate::Node::current).
    pub fn current() -> Option<Self> {
        handle::Node::current().map(Self::from)
    }
}

impl<R: Ambient> Guest<R> {
    /// Returns a builder, like [`chinwag::Guest::builder`](crate::Guest::builder). Finish it with
    /// [`connect`](GuestBuilder::connect).
    pub fn builder<T: Into<String>>(seeds: impl IntoIterator<Item = T>) -> GuestBuilder<R> {
        GuestBuilder::new(seeds)
    }

    /// Returns a [builder](Self::builder) whose seeds are addresses.
    pub fn builder_at(seeds: impl IntoIterator<Item = SocketAddr>) -> GuestBuilder<R> {
        Self::builder(seeds.into_iter().map(|addr| addr.to_string()))
    }
}
