//! Tests what an eavesdropper learns from all packets between hosts (`docs/security.md`).

use chinwag::Secret;

use super::{Network, listen};
use crate::common::{Cluster, ask, within};

/// An agent id that is unlikely to appear in a packet by chance.
const ID: u64 = 0x0123_4567_89ab_cdef;

/// Captures all packets while two agents join, call, broadcast and leave. Returns `None` if network
/// namespaces are not available.
async fn whispers(protection: &[&str]) -> Option<Vec<u8>> {
    let network = Network::of(2)?;
    network.wire.listen();
    let said = ["--cluster", "whispers", "--meta", "password=hunter2"];
    let more = [&said[..], protection].concat();
    let mut cluster = Cluster::empty();
    for (place, id, at) in [(0, ID, 1), (1, 2, 2)] {
        let program = network.program(place);
        cluster.start_as(&program, id, &listen(at), &[&listen(1)], &more).await;
    }
    cluster.converges().await;
    let answer = ask(&mut cluster[0], "call 2 a word in a call").await;
    assert_eq!(answer["text"], "a word in a call", "{answer}");
    ask(&mut cluster[0], "broadcast a word to all").await;
    within("it is heard", cluster[1].event(|event| event["event"] == "broadcast")).await;
    ask(&mut cluster[0], "leave").await;
    within("it ends", cluster[0].ends()).await;
    let counts = network.wire.counts();
    assert!(counts.udp > 0 && counts.tcp > 0, "both planes were used: {counts:?}");
    Some(network.wire.overheard())
}

#[tokio::test]
#[ignore = "slow"]
async fn who_captures_all_packets_finds_no_word_in_clear() {
    let id = ID.to_le_bytes();
    let words: [&[u8]; 7] =
        [b"whispers", b"password", b"hunter2", b"a word in a call", b"a word to all", b"echo", &id];
    let is_in = |packets: &[u8], word: &[u8]| packets.windows(word.len()).any(|it| it == word);
    // As a control, every word must appear in an unencrypted capture.
    let Some(packets) = whispers(&["--insecure"]).await else { return };
    for word in words {
        assert!(is_in(&packets, word), "not found in clear: {}", word.escape_ascii());
    }
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("cluster.key");
    Secret::generate().and_then(|secret| secret.write_new(&path)).expect("written");
    let path = path.display().to_string();
    let packets = whispers(&["--secret", &path]).await.expect("there were hosts a moment ago");
    for word in words {
        assert!(!is_in(&packets, word), "found: {}", word.escape_ascii());
    }
}
