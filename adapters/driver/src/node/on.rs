//! [`Node`] and [`Guest`] on the runtime that the caller is on: an adapter crate calls these its
//! `Node` and its `Guest`. Their builders take the runtime from the caller, and that is all they
//! add.
//!
//! What runs on every runtime, such as a service or an extension, takes a
//! [`&chinwag::Node`](crate::Node). A reference to a [`Node`] of this module becomes one by itself;
//! for a value there is `into`. Where the two are mixed up, the compiler writes both with their
//! paths, because they have one name: "expected `chinwag::Node`, found `on::Node<Tokio>`".

use std::fmt;
use std::marker::PhantomData;
use std::net::SocketAddr;
use std::ops::Deref;

use crate::base::runtime::Ambient;
use crate::node::builder::Builder;
use crate::node::guest::GuestBuilder;
use crate::node::identity::Identity;
use crate::node::{guest, handle};

/// A type that is its `$inner` in all but the runtime that it names.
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
    /// [`chinwag::Node`](crate::Node), started on the runtime `R`: it has all its methods.
    Node, handle::Node
}

on_runtime! {
    /// [`chinwag::Guest`](crate::Guest), on the runtime `R`: it has all its methods.
    Guest, guest::Guest
}

impl<R: Ambient> Node<R> {
    /// As [`chinwag::Node::builder`](crate::Node::builder), and ends with
    /// [`start`](Builder::start).
    pub fn builder(id: impl Into<Identity>, listen: SocketAddr) -> Builder<R> {
        Builder::new(id, listen)
    }

    /// As [`chinwag::Node::current`](crate::Node::current).
    pub fn current() -> Option<Self> {
        handle::Node::current().map(Self::from)
    }

    /// Returns the node without the name of its runtime.
    #[doc(hidden)]
    #[deprecated(note = "use `into`")]
    pub fn into_inner(self) -> handle::Node {
        self.inner
    }
}

impl<R: Ambient> Guest<R> {
    /// As [`chinwag::Guest::builder`](crate::Guest::builder), and ends with
    /// [`connect`](GuestBuilder::connect).
    pub fn builder<T: Into<String>>(seeds: impl IntoIterator<Item = T>) -> GuestBuilder<R> {
        GuestBuilder::new(seeds)
    }
}

/// Another name of [`Node`].
#[doc(hidden)]
#[deprecated(note = "use `on::Node`")]
pub type NodeOn<R> = Node<R>;
