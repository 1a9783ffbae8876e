//! The keyring file, and the messages for missing keys.

use std::assert_matches;
use std::fs;
use std::path::Path;

use chinwag_core::seal::{KEYS_MAX, KeyError};

use super::*;

fn secret(seed: u8) -> Secret {
    Secret::from_bytes([seed; 32])
}

fn key(seed: u8) -> KeyId {
    security(seed).key_in_use()
}

/// Starts a node with the file at `path`, and with these secrets.
fn started(path: &Path, seeds: &[u8]) -> Result<Security, Fault> {
    let mut secrets = seeds.iter().copied().map(secret);
    let wanted = Wanted {
        secret: secrets.next(),
        also_accepted: secrets.collect(),
        keyring_file: Some(path.to_owned()),
        ..Wanted::default()
    };
    let runtime: Arc<dyn Runtime> = Arc::new(FakeRuntime::default());
    let started = Security::new(wanted, runtime, "demo", NodeId::new(1), Timestamp::default());
    started.map(|security| security.expect("it has a secret"))
}

/// The keys after a start, the one in use first.
fn keys_after(path: &Path, seeds: &[u8]) -> Vec<KeyId> {
    let node = started(path, seeds).expect("it starts");
    assert_eq!(node.keys()[0], node.key_in_use());
    node.keys()
}

#[test]
fn a_restart_forgets_no_step_of_a_rotation() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("keyring");
    let node = || started(&path, &[1]).expect("it starts");
    node().install(&secret(2)).expect("room");
    assert_eq!(keys_after(&path, &[1]), [key(1), key(2)]);
    node().use_key(key(2)).expect("installed");
    assert_eq!(node().remove(key(2)), Err(KeyError::InUse(key(2))));
    assert_eq!(keys_after(&path, &[1]), [key(2), key(1)]);
    node().remove(key(1)).expect("not in use");
    for seeds in [&[1][..], &[], &[2], &[1], &[2, 1]] {
        assert_eq!(keys_after(&path, seeds), [key(2)], "a removed key stays out: {seeds:?}");
    }
    assert_eq!(keys_after(&path, &[3, 4]), [key(3), key(4)], "it has missed a rotation");
    assert_eq!(keys_after(&path, &[4]), [key(3), key(4)], "a known secret changes nothing");
    assert_eq!(keys_after(&path, &[3, 5]), [key(3), key(4), key(5)], "one more is accepted");
    assert_eq!(keys_after(&path, &[6, 5, 1]), [key(6), key(5)]);
    let log = logged(|| assert_eq!(keys_after(&path, &[1]), [key(6), key(5)]));
    assert_matches!(&log[..], [line] if line.contains("not with the"), "{log:?}");
    assert_eq!(keys_after(&path, &[3]), [key(3)], "a replaced key is not banned");
    #[cfg(unix)]
    assert_eq!(super::super::secret::mode_of(&path).expect("it is there"), 0o600);
    assert_eq!(fs::read_dir(folder.path()).expect("listed").count(), 1, "nothing else is left");
}

#[test]
fn a_rollback_undoes_a_start_with_a_wrong_secret() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("keyring");
    started(&path, &[2, 1]).expect("it starts").remove(key(1)).expect("not in use");

    for _ in 0..2 {
        assert_eq!(keys_after(&path, &[9]), [key(9)]);
        assert_eq!(keys_after(&path, &[1]), [key(9)], "a removed key stays banned");
        assert_eq!(keys_after(&path, &[2, 1]), [key(2)]);
    }
}

#[cfg(unix)]
#[test]
fn a_keyring_that_a_mount_has_opened_to_its_group_is_closed_again() {
    use std::os::unix::fs::PermissionsExt as _;

    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("keyring");
    started(&path, &[1]).expect("it starts").install(&secret(2)).expect("there is room");
    for (mode, is_accepted) in [(0o660, true), (0o664, false), (0o666, false)] {
        fs::set_permissions(&path, fs::Permissions::from_mode(mode)).expect("it is ours");
        let keys = started(&path, &[1]).ok().map(|node| node.keys());
        assert_eq!(keys, is_accepted.then(|| vec![key(1), key(2)]), "{mode:o}");
        let mode_now = super::super::secret::mode_of(&path).expect("it is there");
        assert_eq!(mode_now, if is_accepted { 0o600 } else { mode });
    }
}

#[test]
fn a_change_that_cannot_be_saved_is_not_made() {
    let folder = tempfile::tempdir().expect("a folder");
    let node = started(&folder.path().join("keyring"), &[1, 2]).expect("it starts");
    folder.close().expect("removed");
    assert_eq!(node.install(&secret(3)), Err(KeyError::Unsaved));
    assert_eq!(node.use_key(key(2)), Err(KeyError::Unsaved));
    assert_eq!(node.remove(key(2)), Err(KeyError::Unsaved));
    assert_eq!((node.key_in_use(), node.keys()), (key(1), vec![key(1), key(2)]));
}

#[test]
fn a_keyring_that_cannot_be_used_stops_the_start_and_stays_as_it_is() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("keyring");
    let why = |path: &Path, seeds| format!("{:?}", started(path, seeds).expect_err("refused"));
    assert!(why(&path, &[]).contains("keyring"), "neither a file nor a secret");
    assert!(why(&folder.path().join("no/folder"), &[1]).contains("no/folder"));
    assert!(why(&path, &[1; KEYS_MAX + 1]).contains("8 secrets at most"));
    started(&path, &[1]).expect("it starts");
    for (text, part) in [("", "empty"), ("# none\n", "no secret"), ("\nabc\n", "line 2")] {
        fs::write(&path, text).expect("written");
        assert!(why(&path, &[1]).contains(part), "{}", why(&path, &[1]));
        assert_eq!(fs::read_to_string(&path).expect("read"), text);
    }
}

#[test]
fn the_log_names_a_key_that_the_node_lacks() {
    let addr: SocketAddr = ([10, 0, 0, 2], 7_000).into();
    let mut member = Member::new(NodeId::new(2), Epoch::new(5), addr);
    member.metadata = security(2).own(&Metadata::new()).expect("it fits");
    assert!(logged(|| security(2).handle_member(&member)).is_empty());
    let announced = logged(|| security(1).handle_member(&member));
    let sealed = logged(|| {
        let one = security(1);
        let now = FakeRuntime::default().now();
        for _ in 0..3 {
            let mut datagram = vec![1; 64];
            assert!(security(2).with_seal(|seal| {
                seal.handle_random(now, Epoch::new(5), &[7; 32]);
                seal.seal(NodeId::new(1), &mut datagram)
            }));
            let opened = one.with_seal(|seal| seal.open(now, &mut datagram));
            one.handle_refusal(now, addr, opened.expect_err("it lacks the key"));
        }
    });
    for (log, who) in [(announced, "node 2 uses"), (sealed, "10.0.0.2:7000 is sealed with")] {
        let wanted = format!("{who} key {}, which this node lacks", key(2));
        assert_matches!(&log[..], [line] if line.contains(&wanted), "{log:#?}");
    }
}
