//! Helpers for the code that `#[message]` generates for the fields and variants of archived types.

use rkyv::Archive;
use rkyv::with::ArchiveWith;

/// A type that can be a field of a message. The trait exists to give a clear compiler error.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be a field of a message",
    label = "this type cannot be sent as it is",
    note = "put `#[message]` on a type of your own",
    note = "for a type of another crate, put `#[rkyv(with = ..)]` on the field, with a wrapper of \
            the module `with`: `AsString` for `PathBuf`, `AsUnixTime` for `SystemTime`, `AsText` \
            for a type with `Display` and `FromStr`, `AsEncoded<CborCodec>` for a serde type",
    note = "in an `Option` or a `Vec`, write `Map<AsText>`; for `Uuid`, turn on the feature `uuid`"
)]
pub trait Field {}

#[diagnostic::do_not_recommend]
impl<T: Archive> Field for T {}

/// A field type that the rkyv wrapper `W` can archive. The trait exists to give a clear compiler
/// error.
#[diagnostic::on_unimplemented(
    message = "the wrapper `{W}` does not archive `{Self}`",
    label = "this type does not fit the field's wrapper",
    note = "for an `Option` or a `Vec`, write `Map<Wrapper>`; for a map, `MapKV<ForKey, ForValue>`"
)]
pub trait FieldWith<W> {}

#[diagnostic::do_not_recommend]
impl<T, W: ArchiveWith<T>> FieldWith<W> for T {}

/// Asserts at compile time that `T` can be a field of a message.
pub const fn is_field<T: Field>() {}

/// Asserts at compile time that the wrapper `W` can archive `T`.
pub const fn is_field_with<T: FieldWith<W>, W>() {}

/// An alias of `T` that depends on a constant which calls [`is_field`]. If that constant fails to
/// compile, the compiler treats this type as an error already reported. That suppresses the
/// follow-up errors from rkyv's many uses of the type.
pub type Checked<T, const IS_FIELD: bool> = <T as Same<IS_FIELD>>::Type;

/// Maps every type to itself, so that `Checked` can depend on a constant.
pub trait Same<const IS_FIELD: bool> {
    /// The type itself.
    type Type;
}

impl<T> Same<true> for T {
    type Type = T;
}

/// Returns the one-byte tags of an archived enum. `written` has each variant's explicit
/// discriminant, if any. If all discriminants fit in a byte, they are the tags. Otherwise the
/// variants are numbered from 0 in the order of their discriminants.
pub const fn tags<const N: usize>(written: [Option<i128>; N]) -> [u8; N] {
    // As in Rust, a variant without a discriminant has that of the previous one, plus 1.
    let mut values = [0; N];
    let mut all_fit = true;
    let mut at = 0;
    while at < N {
        values[at] = match written[at] {
            Some(value) => value,
            None if at == 0 => 0,
            None => values[at - 1] + 1,
        };
        all_fit &= 0 <= values[at] && values[at] <= u8::MAX as i128;
        at += 1;
    }

    // A variant's rank is the number of variants with a smaller discriminant.
    let mut tags = [0; N];
    let mut at = 0;
    while at < N {
        let mut rank = 0;
        let mut other = 0;
        while other < N {
            rank += (values[other] < values[at]) as u8;
            other += 1;
        }
        tags[at] = if all_fit { values[at].to_le_bytes()[0] } else { rank };
        at += 1;
    }
    tags
}
