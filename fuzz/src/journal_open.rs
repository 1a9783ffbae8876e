//! Target `journal_open`: writes a store's file, changes its bytes, and opens it. The offsets are
//! those of `extensions/journal/README.md`.

use std::ops::Range;

use chinwag::error::AddServiceError;
use chinwag::{Node, Timestamp};
use chinwag_sim::{World, check_bytes};
use chinwag_store::{Document, Key, RedbStorage, Storage, Version};

use crate::input::Input;

const FILE: &str = "store";
const KEYSPACE: &str = "k";
const SEAL: Range<usize> = 64..92;
const SECTOR_LEN: usize = 512;
/// The sectors of the head and of both segments, in a simulated file.
const JOURNAL_SECTORS: usize = 40;
const EDITS_MAX: usize = 8;

/// Runs the writes and the edits that `data` chooses.
///
/// # Panics
/// If a refused file was changed, or an opened one is unusable. Also if data is lost or changed,
/// although the seal is intact and no checksum was forged.
pub fn run(data: &[u8]) {
    let data = data.to_vec();
    check_bytes(&[], |world: World| async move {
        world.cluster(1, |_: &Node| Ok::<(), AddServiceError>(())).await;
        let disk = world.disk(0);
        let mut input = Input::new(&data);
        let storage = RedbStorage::open_simulated(&disk, FILE).expect("a new file");
        let keys = Vec::from_iter((0..8).map(Key::from));
        for (stamp, key) in (1..).zip(keys.iter().cycle()).take(input.below(40)) {
            let version = Version { stamp: Timestamp::from_raw(stamp), node: 1.into() };
            let value = Some(vec![7; 8 * usize::from(input.u8())].into());
            let documents = vec![(key.clone(), Document { version, value })];
            storage.merge(KEYSPACE, documents).await.expect("written");
        }
        let written = storage.get(KEYSPACE, &keys).await.expect("read");
        let unclosed = disk.read(FILE).expect("it exists");
        drop(storage);
        let whole = if input.bit() { unclosed } else { disk.read(FILE).expect("it exists") };

        let mut bytes = whole.clone();
        let is_forged = input.below(4) == 3;
        if is_forged {
            forge_record(&mut bytes, &mut input);
        }
        for _ in 0..input.below(EDITS_MAX) {
            damage(&mut bytes, &whole, &mut input);
        }
        disk.write(FILE, &bytes).expect("written");
        let Ok(storage) = RedbStorage::open_simulated(&disk, FILE) else {
            assert!(bytes != whole, "an intact file is refused");
            assert!(disk.read(FILE).expect("it exists") == bytes, "a refused file was changed");
            return;
        };
        let found = storage.get(KEYSPACE, &keys).await.expect("read");
        assert!(found == written || is_forged || bytes[SEAL] != whole[SEAL], "data is lost");
        // This is too long for a record, so it saves all replayed ones in redb.
        storage.save_mark("mark", vec![0; 4_096].into()).await.expect("written");
        assert_eq!(storage.get(KEYSPACE, &keys).await.expect("read"), found);
    });
}

/// Writes a record with any number and body, and with the right salt and checksums.
fn forge_record(bytes: &mut [u8], input: &mut Input<'_>) {
    let at = input.below(JOURNAL_SECTORS) * SECTOR_LEN;
    let mut record = bytes[24..32].to_vec();
    record.extend(u64::from(input.u8()).to_le_bytes());
    let body = input.slice();
    record.extend(&body.len().to_le_bytes()[..4]);
    record.extend(crc32fast::hash(body).to_le_bytes());
    record.extend(crc32fast::hash(&record).to_le_bytes());
    record.extend(body);
    overwrite(bytes, at, &record);
}

/// Makes one edit, mostly in the journal. `whole` is the file before all edits.
fn damage(bytes: &mut Vec<u8>, whole: &[u8], input: &mut Input<'_>) {
    let len = if input.below(4) == 3 { whole.len() } else { JOURNAL_SECTORS * SECTOR_LEN };
    let at = input.u32() as usize % len;
    let sector = at - at % SECTOR_LEN;
    match input.below(5) {
        0 => overwrite(bytes, at, &[whole[at] ^ input.u8()]),
        1 => overwrite(bytes, sector, &vec![0; input.below(JOURNAL_SECTORS) * SECTOR_LEN]),
        2 => {
            let from = input.below(JOURNAL_SECTORS) * SECTOR_LEN;
            overwrite(bytes, sector, &whole[from..from + SECTOR_LEN]);
        }
        3 => overwrite(bytes, at, input.slice()),
        _ => bytes.truncate(at),
    }
}

fn overwrite(bytes: &mut [u8], at: usize, new: &[u8]) {
    bytes.iter_mut().skip(at).zip(new).for_each(|(byte, new)| *byte = *new);
}
