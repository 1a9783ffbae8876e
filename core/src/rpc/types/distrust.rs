//! [`Distrust`]: the reasons for no longer trusting a peer (`docs/protocol.md` §5.9.6).

use core::fmt;

/// The reason why one end of a connection no longer trusts the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Distrust {
    /// The key of the connection was removed from the keyring.
    KeyRemoved,
    /// The certificate of the connection is revoked.
    Revoked,
    /// The certificate of the connection has expired.
    Expired,
    /// Another reason: a root was removed, or encryption or certificates are required.
    Other,
}

impl Distrust {
    pub(crate) const fn code(self) -> u16 {
        match self {
            Self::Other => 1,
            Self::KeyRemoved => 2,
            Self::Revoked => 3,
            Self::Expired => 4,
        }
    }

    pub(crate) const fn from_code(code: u16) -> Option<Self> {
        match code {
            0 => None,
            2 => Some(Self::KeyRemoved),
            3 => Some(Self::Revoked),
            4 => Some(Self::Expired),
            _ => Some(Self::Other),
        }
    }
}

impl fmt::Display for Distrust {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::KeyRemoved => "the key of the connection was removed",
            Self::Revoked => "the certificate of the connection is revoked",
            Self::Expired => "the certificate of the connection has expired",
            Self::Other => "what the connection was authenticated with is no longer accepted",
        })
    }
}
