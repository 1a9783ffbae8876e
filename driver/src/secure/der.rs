//! Splits certificates and revocation lists into the DER fields that webpki does not expose.

/// The parts of a signed DER value (RFC 5280, §5.1.1).
pub(super) struct Signed<'a> {
    /// The bytes that the signature covers.
    pub(super) message: &'a [u8],
    /// The contents of the algorithm's identifier.
    pub(super) algorithm: &'a [u8],
    pub(super) signature: &'a [u8],
}

impl<'a> Signed<'a> {
    pub(super) fn of(der: &'a [u8]) -> Option<Self> {
        let (_, whole) = fields(der).next()?;
        let mut parts = fields(whole).map(|(_, contents)| contents);

        // The signature covers the first field with its tag and its length.
        let message_end = parts.next()?.as_ptr_range().end;
        let message = &whole[..message_end.addr() - whole.as_ptr().addr()];
        let algorithm = parts.next()?;
        // A bit string begins with the number of its unused bits.
        let signature = parts.next()?.strip_prefix(&[0])?;
        Some(Self { message, algorithm, signature })
    }
}

/// Returns the tag and contents of each consecutive DER value in `der`. Stops at the first
/// malformed one.
pub(super) fn fields(mut der: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    std::iter::from_fn(move || {
        let (&[tag, first], rest) = der.split_first_chunk()?;
        // A length below 128 is the byte itself. Otherwise the low bits count the bytes of the
        // length that follow.
        let (len, rest) = match first {
            0..=0x7f => (usize::from(first), rest),
            0x81..=0x84 => {
                let (digits, rest) = rest.split_at_checked(usize::from(first & 0x7f))?;
                (digits.iter().fold(0, |len, digit| len << 8 | usize::from(*digit)), rest)
            }
            _ => return None,
        };
        let content;
        (content, der) = rest.split_at_checked(len)?;
        Some((tag, content))
    })
}
