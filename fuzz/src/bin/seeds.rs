//! `seeds DIR` records the traffic of real nodes and connections, and adds the inputs that are new
//! to `DIR/seeds/TARGET.hex`. It also writes the constants of both protocols to `DIR/dict/TARGET`,
//! as libFuzzer's dictionaries.

use std::collections::BTreeSet;
use std::error::Error;
use std::fs;
use std::path::PathBuf;

use chinwag::messages::Body;
use chinwag_core::id::Fence;
use chinwag_core::membership::Plane;
use chinwag_fuzz::forge::{CLUSTER, epoch, home};
use chinwag_fuzz::input::put;
use chinwag_fuzz::stream::{self, Greeting, Head, KINDS, NO_TIMEOUT};
use chinwag_fuzz::traces::{self, Carried};
use chinwag_fuzz::{kept, packet};

/// The most bytes of a stream in one seed.
const STREAM_LEN: usize = 3_000;

fn main() -> Result<(), Box<dyn Error>> {
    let root = PathBuf::from(std::env::args().nth(1).ok_or("seeds DIR")?);
    let said = traces::membership();
    kept::add_seeds(&root, "wire_roundtrip", &payloads(&said))?;
    kept::add_seeds(&root, "datagram", &stories(&said))?;
    kept::add_seeds(&root, "connection_bytes", &streams())?;
    kept::add_seeds(&root, "view", &views())?;
    fs::create_dir_all(root.join("dict"))?;
    let (payloads, frames) = (dictionary(&payload_words()), dictionary(&frame_words()));
    for (target, words) in
        [("datagram", &payloads), ("wire_roundtrip", &payloads), ("connection_bytes", &frames)]
    {
        fs::write(root.join("dict").join(target), words)?;
    }
    Ok(())
}

/// Returns seeds of `wire_roundtrip`: one payload for each combination of message kinds.
fn payloads(said: &[Carried]) -> Vec<Vec<u8>> {
    let mut seen = BTreeSet::new();
    let is_new = |carried: &&Carried| {
        let packet = packet::decode(&carried.bytes).expect("what is sent can be read");
        let mut kinds: Vec<_> = packet.messages.iter().map(std::mem::discriminant).collect();
        kinds.dedup();
        kinds.len() < 4 && seen.insert(format!("{kinds:?}"))
    };
    said.iter().filter(is_new).map(|carried| [&[200, 1, 2], &carried.bytes[..]].concat()).collect()
}

/// Returns seeds of `datagram`. Each has twenty datagrams that node 1 received, with the time
/// between them.
fn stories(said: &[Carried]) -> Vec<Vec<u8>> {
    let heard: Vec<&Carried> = said
        .iter()
        .filter(|carried| carried.to == home(1) && carried.plane == Plane::Datagram)
        .collect();
    let story = |heard: &[&Carried]| {
        let mut seed = 7u64.to_le_bytes().to_vec();
        let mut at = 0;
        for carried in heard {
            let wait = u16::try_from(carried.at.saturating_sub(at)).unwrap_or(u16::MAX);
            at = carried.at;
            seed.push(9);
            seed.extend_from_slice(&wait.to_le_bytes());
            seed.extend_from_slice(&[0, u8::try_from(carried.from).unwrap_or(0)]);
            put::slice(&mut seed, &carried.bytes);
        }
        seed
    };
    heard.chunks(20).step_by(1 + heard.len() / 200).map(story).collect()
}

/// Returns seeds of `connection_bytes`: prefixes of each direction of a stream, from the hello on.
fn streams() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    for stream in traces::connection() {
        for len in [128, 1_000, STREAM_LEN] {
            let mut seed = vec![0, 0];
            put::slice(&mut seed, &stream[..len.min(stream.len())]);
            seeds.push(seed);
        }
    }
    seeds
}

/// Returns seeds of `view`: one for each of its modes, and an archive of an unrelated type.
fn views() -> Vec<Vec<u8>> {
    let archive =
        vec![String::from("an archive of another type")].encode().map(|bytes| bytes.to_vec());
    let mut seeds: Vec<Vec<u8>> = (0..8).map(|way| [&[way], &[way; 80][..]].concat()).collect();
    seeds.extend(archive.map(|bytes| [&[1], &bytes[..]].concat()));
    seeds
}

/// Formats `words` as a libFuzzer dictionary: one quoted word per line, in hexadecimal escapes.
fn dictionary(words: &[Vec<u8>]) -> String {
    let word = |word: &Vec<u8>| -> String {
        let hex: String = word.iter().map(|byte| format!("\\x{byte:02x}")).collect();
        format!("\"{hex}\"\n")
    };
    words.iter().map(word).collect()
}

/// Returns common byte strings of payloads (`docs/protocol.md` §2): the start of a header, an
/// epoch, addresses, and an empty message of each kind.
fn payload_words() -> Vec<Vec<u8>> {
    let fence = Fence::of(CLUSTER).get().to_le_bytes();
    let mut words = vec![[&[1], &fence[..]].concat(), epoch().to_le_bytes()[..6].to_vec()];
    words.extend((1..4u8).map(|id| [4, 10, 0, 0, id, 88, 27].to_vec()));
    words.extend(packet::KINDS.map(|kind| [kind, 0].to_vec()));
    words.extend([vec![0xff; 6], vec![0xff; 8], b"\x02dc\x02eu".to_vec()]);
    words
}

/// Returns common byte strings of streams (§5): the magic, a hello, a method name, and the header
/// of an empty frame of each kind.
fn frame_words() -> Vec<Vec<u8>> {
    let mut words = vec![
        b"\xc7hinwag\n".to_vec(),
        stream::hello(&Greeting::default()),
        stream::intern(0, "echo", "say"),
    ];
    words.extend(KINDS.map(|kind| stream::header(Head { kind, ..Head::default() }, 0, 0)));
    words.extend([stream::extension(0, NO_TIMEOUT), vec![0xff; 8]]);
    words
}
