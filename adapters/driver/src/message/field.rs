//! What `#[message]` needs to declare the fields and variants of an archived type.

use rkyv::Archive;
use rkyv::with::ArchiveWith;

/// A type that a message can hold.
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

/// A type that the wrapper `W` archives.
#[diagnostic::on_unimplemented(
    message = "the wrapper `{W}` does not archive `{Self}`",
    label = "this type does not fit the field's wrapper",
    note = "for an `Option` or a `Vec`, write `Map<Wrapper>`; for a map, `MapKV<ForKey, ForValue>`"
)]
pub trait FieldWith<W> {}

#[diagnostic::do_not_recommend]
impl<T, W: ArchiveWith<T>> FieldWith<W> for T {}

/// Compiles only for a `Field`.
pub const fn is_field<T: Field>() {}

/// Compiles only for a `FieldWith`.
pub const fn is_field_with<T: FieldWith<W>, W>() {}

/// `T`, once the constant that calls [`is_field`] has compiled. If it has not, the compiler takes
/// this type for an error that it has reported, and says nothing about rkyv's many uses of it.
pub type Checked<T, const IS_FIELD: bool> = <T as Same<IS_FIELD>>::Type;

/// The identity function of types.
pub trait Same<const IS_FIELD: bool> {
    /// The type itself.
    type Type;
}

impl<T> Same<true> for T {
    type Type = T;
}

/// Returns the tags of an archived enum, whose variants have the `written` discriminants. A tag has
/// one byte. If a discriminant does not fit, the variants are numbered from 0 in the same order.
pub const fn tags<const N: usize>(written: [Option<i128>; N]) -> [u8; N] {
    let (mut values, mut all_fit, mut at) = ([0; N], true, 0);
    while at < N {
        values[at] = match written[at] {
            Some(value) => value,
            None if at == 0 => 0,
            None => values[at - 1] + 1,
        };
        all_fit &= 0 <= values[at] && values[at] <= u8::MAX as i128;
        at += 1;
    }
    let (mut tags, mut at) = ([0; N], 0);
    while at < N {
        let (mut rank, mut other) = (0, 0);
        while other < N {
            rank += (values[other] < values[at]) as u8;
            other += 1;
        }
        tags[at] = if all_fit { values[at].to_le_bytes()[0] } else { rank };
        at += 1;
    }
    tags
}
