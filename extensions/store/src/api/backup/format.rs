//! The bytes of a backup (PROTOCOL.md §6.11.2).

use std::io;

use chinwag::Bytes;
use crc32fast::Hasher;
use futures_lite::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use super::error::ImportError;
use crate::model::key::Key;
use crate::model::limits::{BATCH_LEN_MAX, KEY_LEN_MAX, VALUE_LEN_MAX};

const MAGIC: [u8; 16] = *b"chinwag backup\r\n";
const VERSION: u32 = 1;

/// The length from which a block takes no further document. An import writes each block within one
/// `timeout`, which this allows at 1 Mbit/s.
const BLOCK_LEN: usize = 256 << 10;

const _: () =
    assert!(BLOCK_LEN + KEY_LEN_MAX + VALUE_LEN_MAX + 2 * size_of::<u32>() <= BATCH_LEN_MAX);

pub(super) struct BackupWriter<W> {
    output: W,
    /// The checksum of all blocks so far, which also shows a block that is missing or moved.
    checksum: Hasher,
}

impl<W: AsyncWrite + Unpin> BackupWriter<W> {
    pub(super) async fn begin(mut output: W) -> io::Result<Self> {
        output.write_all(&MAGIC).await?;
        output.write_all(&VERSION.to_le_bytes()).await?;
        Ok(Self { output, checksum: Hasher::new() })
    }

    /// Writes at most `BATCH_MAX` documents, in as many blocks as they need.
    pub(super) async fn write(
        &mut self,
        keyspace: &str,
        mut documents: &[(Key, Bytes)],
    ) -> io::Result<()> {
        while !documents.is_empty() {
            let mut body = Vec::new();
            put_field(&mut body, keyspace.as_bytes());
            while body.len() < BLOCK_LEN
                && let Some((key, value)) = documents.split_off_first()
            {
                put_field(&mut body, key.as_bytes());
                put_field(&mut body, value);
            }
            self.block(&body).await?;
        }
        Ok(())
    }

    pub(super) async fn finish(mut self) -> io::Result<()> {
        // An empty block marks the end of the backup.
        self.block(&[]).await?;
        self.output.flush().await
    }

    /// Writes the length of `body`, then `body`, then the checksum of all blocks so far.
    async fn block(&mut self, body: &[u8]) -> io::Result<()> {
        let mut block = Vec::new();
        put_field(&mut block, body);
        self.checksum.update(&block);
        let checksum = self.checksum.clone().finalize();
        block.extend(checksum.to_le_bytes());
        self.output.write_all(&block).await
    }
}

fn put_field(bytes: &mut Vec<u8>, field: &[u8]) {
    let len = u32::try_from(field.len()).expect("a block has a few megabytes");
    bytes.extend(len.to_le_bytes());
    bytes.extend(field);
}

pub(super) struct BackupReader<R> {
    input: R,
    checksum: Hasher,
    offset: u64,
}

/// Some documents of one keyspace.
pub(super) struct BackupBlock {
    pub(super) keyspace: String,
    pub(super) documents: Vec<(Key, Bytes)>,
}

impl<R: AsyncRead + Unpin> BackupReader<R> {
    pub(super) async fn begin(input: R) -> Result<Self, ImportError> {
        let mut reader = Self { input, checksum: Hasher::new(), offset: 0 };

        let mut magic = MAGIC;
        // An input that is shorter than the magic bytes is judged by those that it has.
        let filled = reader.fill(&mut magic).await;
        if magic != MAGIC {
            return Err(ImportError::NotABackup);
        }
        filled?;

        match reader.number().await? {
            VERSION => Ok(reader),
            other => Err(ImportError::Version(other)),
        }
    }

    /// Returns the next block once its checksum is verified, or `None` at the end of the backup.
    pub(super) async fn next(&mut self) -> Result<Option<BackupBlock>, ImportError> {
        let damaged = ImportError::Damaged(self.offset);
        let len = self.number().await?;
        if len as usize > BATCH_LEN_MAX {
            return Err(damaged);
        }

        let mut body = vec![0; len as usize];
        self.fill(&mut body).await?;

        self.checksum.update(&len.to_le_bytes());
        self.checksum.update(&body);
        let stored_checksum = self.number().await?;
        if stored_checksum != self.checksum.clone().finalize() {
            return Err(damaged);
        }

        if !body.is_empty() {
            return BackupBlock::parse(&body).map(Some).ok_or(damaged);
        }

        // An empty block ends the backup, so no byte may follow it.
        match self.input.read(&mut [0]).await? {
            0 => Ok(None),
            _ => Err(ImportError::Damaged(self.offset)),
        }
    }

    async fn number(&mut self) -> Result<u32, ImportError> {
        let mut bytes = [0; size_of::<u32>()];
        self.fill(&mut bytes).await?;
        Ok(u32::from_le_bytes(bytes))
    }

    async fn fill(&mut self, bytes: &mut [u8]) -> Result<(), ImportError> {
        self.offset += bytes.len() as u64;
        self.input.read_exact(bytes).await.map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => ImportError::Truncated,
            _ => error.into(),
        })
    }
}

impl BackupBlock {
    fn parse(mut body: &[u8]) -> Option<Self> {
        let keyspace = str::from_utf8(take_field(&mut body)?).ok()?.to_owned();
        let mut documents = Vec::new();

        while !body.is_empty() {
            let key = Key::try_from(take_field(&mut body)?).ok()?;
            // The value is copied, so that a storage in memory does not keep the whole block.
            let value = Bytes::copy_from_slice(take_field(&mut body)?);
            documents.push((key, value));
        }
        Some(Self { keyspace, documents })
    }
}

fn take_field<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let prefix = bytes.split_off(..size_of::<u32>())?;
    let len = u32::from_le_bytes(prefix.try_into().ok()?);
    bytes.split_off(..len as usize)
}
