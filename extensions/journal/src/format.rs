//! The bytes of the head and of records, as the README describes them.

use std::hash::BuildHasher;
use std::io;

use bytes::{Buf, BufMut};

use crate::{Error, File};

/// The version of the format of files with a journal.
const FORMAT: u32 = 2;

const MAGIC: &[u8; 16] = b"chinwag journal\n";
/// The bytes of the head's fields, with their checksum.
const FIELDS_LEN: usize = 36;
/// The size of the head. The segments are multiples of it, so that redb's pages stay aligned.
pub(crate) const PAGE_LEN: u32 = 4_096;
/// Bounds the memory that opening a file takes.
const SEGMENT_LEN_MAX: u32 = 64 << 20;

/// The seal lies apart from the records, so that one damaged block cannot take both. It shares the
/// sector of the magic number, so that its own loss is noticed.
pub(crate) const SEAL_OFFSET: u64 = 64;
pub(crate) const HEADER_LEN: usize = 28;
pub(crate) const SECTOR_LEN: usize = 512;

/// The constants of one file with a journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Head {
    segment_len: u32,
    salt: u64,
}

/// One of the two areas that take records in turn.
#[derive(Clone, Copy)]
pub(crate) enum Segment {
    First,
    Second,
}

impl Segment {
    pub(crate) fn other(self) -> Self {
        match self {
            Self::First => Self::Second,
            Self::Second => Self::First,
        }
    }
}

/// A record whose header is intact.
pub(crate) struct Record<'a> {
    pub(crate) number: u64,
    checksum: u32,
    unchecked_body: Option<&'a [u8]>,
}

impl<'a> Record<'a> {
    /// Returns the body, if it is intact too.
    pub(crate) fn body(&self) -> Option<&'a [u8]> {
        self.unchecked_body.filter(|body| crc32fast::hash(body) == self.checksum)
    }
}

impl Head {
    /// The head for simulations. Its salt is fixed, so that runs repeat. Its segments are small, so
    /// that short runs have checkpoints.
    pub const SIMULATED: Self = Self { segment_len: 8 << 10, salt: 0x9e37_79b9_7f4a_7c15 };

    /// The head for a file in memory, which should be small, and whose records are never replayed.
    pub(crate) const IN_MEMORY: Self = Self::SIMULATED;

    /// Returns a head with a random salt, and segments of `segment_len` bytes.
    ///
    /// # Panics
    /// Unless `segment_len` is a multiple of 4 KiB, from 4 KiB to 64 MiB.
    #[expect(clippy::disallowed_types, reason = "the writers of values must not know the salt")]
    pub fn random(segment_len: u32) -> Self {
        assert!(is_segment_len(segment_len), "a segment cannot have {segment_len} bytes");
        Self { segment_len, salt: std::hash::RandomState::new().hash_one(()) }
    }

    /// Reads the head of a file. Returns `None` if the file has no journal.
    pub(crate) fn read(file: &dyn File) -> Result<Option<Self>, Error> {
        let damaged = |what: &str| Error::Damaged(what.to_owned());
        let file_len = file.len()?;
        if file_len < FIELDS_LEN as u64 {
            return Ok(None);
        }
        let mut bytes = [0; FIELDS_LEN];
        file.read(0, &mut bytes)?;
        if !bytes.starts_with(MAGIC) {
            return Ok(None);
        }
        let mut fields = checked(&bytes).ok_or_else(|| damaged("its head fails its checksum"))?;
        fields.advance(MAGIC.len());
        let format = fields.get_u32_le();
        let head = Self { segment_len: fields.get_u32_le(), salt: fields.get_u64_le() };
        if format != FORMAT {
            Err(Error::Format { found: format.into(), known: FORMAT.into() })
        } else if !is_segment_len(head.segment_len) {
            Err(damaged("its head states an impossible size of the journal"))
        } else if file_len < head.database_offset() + u64::from(PAGE_LEN) {
            Err(damaged("the file is cut short"))
        } else {
            Ok(Some(head))
        }
    }

    /// Returns the position in the file at which redb's part begins.
    pub fn database_offset(self) -> u64 {
        self.offset(Segment::Second) + u64::from(self.segment_len)
    }

    pub(crate) fn offset(self, segment: Segment) -> u64 {
        match segment {
            Segment::First => PAGE_LEN.into(),
            Segment::Second => (PAGE_LEN + self.segment_len).into(),
        }
    }

    pub(crate) fn segment_len(self) -> usize {
        self.segment_len as usize
    }

    /// Writes the head and two empty segments into the start of `file`.
    pub(crate) fn write_empty_journal(self, file: &dyn File) -> io::Result<()> {
        // With zeros instead of a hole, a record needs no free space, and its sync no metadata.
        // After one large write, Linux would cache them in large units, and each record would
        // dirty a whole unit.
        for (index, page) in (0..).zip(self.empty_journal().chunks(PAGE_LEN as usize)) {
            file.write(index * u64::from(PAGE_LEN), page)?;
        }
        Ok(())
    }

    /// Returns the head, followed by two empty segments.
    pub(crate) fn empty_journal(self) -> Vec<u8> {
        let mut bytes = MAGIC.to_vec();
        bytes.put_u32_le(FORMAT);
        bytes.put_u32_le(self.segment_len);
        bytes.put_u64_le(self.salt);
        bytes.put_u32_le(crc32fast::hash(&bytes));
        let mut journal = vec![0; PAGE_LEN as usize + 2 * self.segment_len()];
        journal[..FIELDS_LEN].copy_from_slice(&bytes);
        journal
    }

    /// Returns a record with its padding.
    pub(crate) fn encode(self, number: u64, body: &[u8]) -> Vec<u8> {
        let mut record = Vec::with_capacity(record_len(body));
        record.put_u64_le(self.salt);
        record.put_u64_le(number);
        record.put_u32_le(body.len().try_into().expect("a body is shorter than a segment"));
        record.put_u32_le(crc32fast::hash(body));
        record.put_u32_le(crc32fast::hash(&record));
        record.put_slice(body);
        record.resize(record_len(body), 0);
        record
    }

    /// Returns the record at the start of `bytes`, if there is a header of this file.
    pub(crate) fn decode(self, bytes: &[u8]) -> Option<Record<'_>> {
        let (header, rest) = bytes.split_at_checked(HEADER_LEN)?;
        let mut fields = checked(header)?;
        if fields.get_u64_le() != self.salt {
            return None;
        }
        let number = fields.get_u64_le();
        let unchecked_body = rest.get(..fields.get_u32_le() as usize);
        Some(Record { number, checksum: fields.get_u32_le(), unchecked_body })
    }
}

/// Returns the bytes that the record with this body takes in a segment.
pub(crate) fn record_len(body: &[u8]) -> usize {
    (HEADER_LEN + body.len()).next_multiple_of(SECTOR_LEN)
}

fn is_segment_len(len: u32) -> bool {
    (PAGE_LEN..=SEGMENT_LEN_MAX).contains(&len) && len.is_multiple_of(PAGE_LEN)
}

/// Returns `bytes` without the checksum at their end, if it is right.
fn checked(bytes: &[u8]) -> Option<&[u8]> {
    let (fields, checksum) = bytes.split_last_chunk()?;
    (crc32fast::hash(fields) == u32::from_le_bytes(*checksum)).then_some(fields)
}
