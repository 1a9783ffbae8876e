//! The deep layout of an archived type: its fields, variants and elements, at every depth
//! (`docs/protocol.md` §5.2.5).
//!
//! ```text
//!   impl Layout --> Description --+--> TypeLayout::hash    compared by the two ends of a call
//!                                 +--> TypeLayout::lines   compared with a file, by a test
//! ```
//!
//! ```
//! use chinwag_core::layout::TypeLayout;
//! # extern crate alloc;
//! use alloc::collections::VecDeque;
//!
//! let floats = TypeLayout::of::<Vec<f64>>().hash();
//! assert_ne!(floats, TypeLayout::of::<Vec<i64>>().hash());
//! assert_eq!(floats, TypeLayout::of::<VecDeque<f64>>().hash()); // the same archive
//! ```
//!
//! A layout does not contain the names of types and modules, and it does not know what a value
//! means: `Millis(u64)` and `Seconds(u64)` are alike unless one has a [tag](Description::tag).

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::any::TypeId;
use core::fmt;
use core::num::NonZeroU32;

use rkyv::Archive;

use crate::id::{fnv1a, fnv1a_from};
use crate::rng::mix;

mod builtin;

/// The number of nested pointers that the hash of a type's layout follows, which is more than
/// message validation accepts. Hashes depend on this number, so it must never change.
const DEPTH: u8 = 65;

/// An archived type that describes itself. `#[message]` implements it, and so does
/// `#[rkyv(derive(Layout))]`.
#[diagnostic::on_unimplemented(
    message = "the layout of `{Self}` is not known",
    label = "this type has no layout",
    note = "put `#[message]` on the type, or `#[rkyv(derive(Layout))]` below its derives",
    note = "for a type of another crate, put `#[layout(opaque = \"name/1\")]` on the field"
)]
pub trait Layout: 'static {
    /// Returns a description of the type's outermost level: its kind and its direct children.
    fn describe() -> Description;
}

/// A handle to the layout of one type.
#[derive(Clone, Copy)]
pub struct TypeLayout {
    id: fn() -> TypeId,
    describe: fn() -> Description,
}

impl TypeLayout {
    /// Returns the layout in which a `T` is archived.
    pub const fn of<T: Archive<Archived: Layout>>() -> Self {
        Self::of_archived::<T::Archived>()
    }

    /// Returns the layout of the archived type `T`.
    pub const fn of_archived<T: Layout + ?Sized>() -> Self {
        Self { id: TypeId::of::<T>, describe: T::describe }
    }

    /// Computes the hash, which is the same in every build. It visits every type inside this one,
    /// so keep the result.
    pub fn hash(self) -> LayoutHash {
        let upper = (Hashes::default().of(self, DEPTH) >> 32) as u32;
        LayoutHash(NonZeroU32::new(upper).unwrap_or(NonZeroU32::MIN))
    }

    /// Returns the layout as text, with one `(path, description)` pair for every field, variant and
    /// element. Each path begins with `root`. Two types with the same hash have the same lines.
    pub fn lines(self, root: &str) -> Vec<(String, String)> {
        let mut text = Text::default();
        text.write(root.into(), String::new(), self);
        text.lines
    }
}

impl fmt::Debug for TypeLayout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TypeLayout({})", self.hash())
    }
}

/// The hash of a [`TypeLayout`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LayoutHash(NonZeroU32);

impl LayoutHash {
    /// Returns the hash as it is sent on the wire.
    pub const fn to_bytes(self) -> [u8; 4] {
        self.0.get().to_le_bytes()
    }

    /// Parses the output of [`LayoutHash::to_bytes`]. Returns `None` for a wrong length or a hash
    /// of 0.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        NonZeroU32::new(u32::from_le_bytes(bytes.try_into().ok()?)).map(Self)
    }
}

impl fmt::Display for LayoutHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

/// One level of a type's layout: its kind and its direct children. Every string in it is part of
/// the hash, and so of the wire format.
#[derive(Debug)]
#[must_use]
pub struct Description {
    kind: String,
    children: Vec<Child>,
}

#[derive(Debug)]
struct Child {
    /// The segment that this child appends to its parent's path, such as `.price` or `[]`.
    step: String,
    content: Content,
}

#[derive(Debug)]
enum Content {
    Inline(TypeLayout),
    Pointee(TypeLayout),
    Leaf(String),
}

impl Description {
    /// Describes a type whose `kind` implies its size, such as `u64` or `list`.
    pub fn new(kind: impl Into<String>) -> Self {
        Self { kind: kind.into(), children: Vec::new() }
    }

    /// Describes `T` by its `kind`, such as `struct`, and by its size and alignment.
    pub fn sized<T>(kind: &str) -> Self {
        Self::new(format!("{kind} ({} bytes, aligned to {})", size_of::<T>(), align_of::<T>()))
    }

    /// Adds a label for the type's meaning, such as its unit. The label changes the hash.
    pub fn tag(mut self, tag: &str) -> Self {
        self.kind = format!("{} tagged {tag:?}", self.kind);
        self
    }

    /// Adds a field of the archived type `T`. A field that is archived as `()` is left out.
    pub fn field<T: Layout + ?Sized>(self, name: &str) -> Self {
        if TypeId::of::<T>() == TypeId::of::<()>() {
            return self;
        }
        self.child(format!(".{name}"), Content::Inline(TypeLayout::of_archived::<T>()))
    }

    /// Adds a field whose archived type `T` does not implement `Layout`. The field is described by
    /// its size, its alignment and `tag`.
    pub fn opaque<T>(self, name: &str, tag: &str) -> Self {
        self.child(format!(".{name}"), Content::Leaf(Self::sized::<T>("opaque").tag(tag).kind))
    }

    /// Adds an enum variant. Add its fields next, named `Variant.field`.
    pub fn variant(self, name: &str, discriminant: u8) -> Self {
        self.child(format!(".{name}"), Content::Leaf(format!("variant {discriminant}")))
    }

    /// Adds a child of type `T` that is stored behind a pointer. `step` is its path segment, such
    /// as `[]`.
    pub fn pointee<T: Layout + ?Sized>(self, step: &str) -> Self {
        self.child(step.into(), Content::Pointee(TypeLayout::of_archived::<T>()))
    }

    fn inline<T: Layout + ?Sized>(self, step: &str) -> Self {
        self.child(step.into(), Content::Inline(TypeLayout::of_archived::<T>()))
    }

    fn child(mut self, step: String, content: Content) -> Self {
        self.children.push(Child { step, content });
        self
    }
}

/// A cache of layout hashes by type and remaining depth. A recursive type is unrolled to a fixed
/// depth, so its hash does not depend on how many Rust types form the cycle.
#[derive(Default)]
struct Hashes(BTreeMap<(TypeId, u8), u64>);

impl Hashes {
    /// Returns the hash of `layout`, following at most `depth` nested pointers.
    fn of(&mut self, layout: TypeLayout, depth: u8) -> u64 {
        let key = ((layout.id)(), depth);
        if depth == 0 {
            return 0;
        }
        if let Some(&hash) = self.0.get(&key) {
            return hash;
        }

        let Description { kind, children } = (layout.describe)();
        let mut hash = mix(fnv1a(kind.as_bytes()));
        for Child { step, content } in children {
            let inner = match content {
                Content::Inline(inner) => self.of(inner, depth),
                // A type can contain itself only behind a pointer, so this bounds the recursion.
                Content::Pointee(inner) => self.of(inner, depth - 1),
                Content::Leaf(text) => mix(fnv1a(text.as_bytes())),
            };
            hash = mix(fnv1a_from(fnv1a_from(hash, step.as_bytes()), &inner.to_le_bytes()));
        }

        self.0.insert(key, hash);
        hash
    }
}

#[derive(Default)]
struct Text {
    lines: Vec<(String, String)>,
    hashes: Hashes,
    /// The path at which each nested layout was first written, by hash. Later occurrences refer to
    /// that path, which ends recursion and keeps the text linear in the number of types.
    written: BTreeMap<u64, String>,
}

impl Text {
    /// Appends the lines of `layout` and of its children. `place` is the type's position among the
    /// fields of its parent, such as `#2 `, or empty.
    fn write(&mut self, path: String, place: String, layout: TypeLayout) {
        let Description { kind, children } = (layout.describe)();
        let is_record = children.iter().any(|child| child.step.starts_with('.'));

        // Only a type with fields or with nested children is replaced by a reference to its first
        // occurrence. Simple ones, such as a list of integers, are written out each time.
        if children.iter().any(Child::is_nested) || is_record {
            let hash = self.hashes.of(layout, DEPTH);
            if let Some(first) = self.written.get(&hash) {
                return self.lines.push((path, format!("{place}like {first}")));
            }
            self.written.insert(hash, path.clone());
        }

        self.lines.push((path.clone(), place + &kind));
        for (at, Child { step, content }) in children.into_iter().enumerate() {
            let place = if is_record { format!("#{at} ") } else { String::new() };
            let path = format!("{path}{step}");
            match content {
                Content::Inline(inner) | Content::Pointee(inner) => self.write(path, place, inner),
                Content::Leaf(text) => self.lines.push((path, place + &text)),
            }
        }
    }
}

impl Child {
    /// Returns whether this child has children of its own.
    fn is_nested(&self) -> bool {
        match self.content {
            Content::Inline(inner) | Content::Pointee(inner) => {
                !(inner.describe)().children.is_empty()
            }
            Content::Leaf(_) => false,
        }
    }
}
