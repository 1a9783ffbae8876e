//! [`MemberFile`]: stores the addresses of the last known members, so that a restarted node can
//! join even if its seeds are down.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use blocking::unblock;
use chinwag_core::membership::SEEDS_MAX;

use crate::base::sync::lock;
use crate::base::text;
use crate::base::warned::Warned;
use crate::life::seeds::Source;
use crate::node::handle::Node;

/// The delay between a change of the member list and the write of the file, to batch changes.
const WRITE_AFTER: Duration = Duration::from_secs(1);

/// The largest file that is read, in bytes. A node writes at most [`SEEDS_MAX`] short lines.
const LEN_MAX: usize = 64 * 1_024;

/// The path of a file with one member address per line. Its I/O runs on a blocking thread pool.
pub(super) struct MemberFile(Arc<Path>);

impl MemberFile {
    pub(super) fn new(path: PathBuf) -> Self {
        Self(path.into())
    }

    /// Returns the file's path as text, which is its name in the seed list.
    pub(super) fn name(&self) -> String {
        self.0.display().to_string()
    }

    /// Returns a seed provider that reads the addresses from the file at each look-up.
    pub(super) fn source(&self) -> Source {
        let path = self.0.clone();
        Source::Provider(Arc::new(move || {
            let path = path.clone();
            unblock(move || read(&path))
        }))
    }

    /// Spawns a task that rewrites the file whenever the members' addresses change, until `node`
    /// ends. An empty list is never written, because an isolated node needs the old addresses to
    /// rejoin.
    pub(super) fn keep(self, node: &Node) {
        lock(&node.shared().node.seeds).member_file = Some(self.name());
        let mut watch = node.watch();
        let weak = node.downgrade();

        node.spawn(async move {
            let mut written = Vec::new();
            let mut warned = Warned::default();
            while watch.next().await.is_some() {
                // One write covers all events of the pause. The task holds no `Node` while it
                // waits, because that would keep the node alive.
                let Some(pause) = weak.upgrade().map(|node| node.sleep(WRITE_AFTER)) else {
                    return;
                };
                pause.await;
                while watch.try_next().is_some() {}

                let seen = weak.upgrade().map(|node| (node.members(), node.now().mono));
                let Some((view, now)) = seen else { return };
                let members = view.members().iter().take(SEEDS_MAX);
                let addrs: Vec<_> = members.map(|member| member.addr).collect();
                if addrs.is_empty() || addrs == written {
                    continue;
                }

                let path = self.0.clone();
                let text = text_of(&addrs);
                match unblock(move || replace(&path, &text)).await {
                    Ok(()) => written = addrs,
                    // `written` stays as it is, so the next event causes another attempt.
                    Err(error) => {
                        let error = error.to_string();
                        let Some(repeats) = warned.admit(now, &error) else { continue };
                        tracing::warn!(
                            target: "chinwag::join",
                            path = ?self.0, error,
                            "the known members were not written{repeats}"
                        );
                    }
                }
            }
        });
    }
}

fn text_of(addrs: &[SocketAddr]) -> String {
    addrs.iter().map(|addr| format!("{addr}\n")).collect()
}

/// Reads up to `SEEDS_MAX` addresses from the file at `path`. Skips `#` comments and any text that
/// is not an address.
fn read(path: &Path) -> io::Result<Vec<SocketAddr>> {
    let text = text::read(path, LEN_MAX)?;
    let lines = text.lines().filter_map(|line| line.split('#').next());
    let addrs = lines.flat_map(text::seeds).filter_map(|seed| seed.parse().ok());
    Ok(addrs.take(SEEDS_MAX).collect())
}

fn replace(path: &Path, text: &str) -> io::Result<()> {
    text::replace(path, text, 0o666)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_damaged_file_gives_what_can_be_read_of_it() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("members");
        assert_eq!(read(&path).expect_err("not there").kind(), io::ErrorKind::NotFound);
        let addrs: Vec<SocketAddr> =
            ["10.0.0.1:7000", "[::1]:7000"].map(|addr| addr.parse().expect("an address")).into();
        fs::write(&path, "an older one").expect("written");
        replace(&path, &text_of(&addrs)).expect("replaced");
        assert_eq!(read(&path).expect("read"), addrs);
        assert_eq!(fs::read_dir(folder.path()).expect("listed").count(), 1, "nothing else is left");
        fs::write(&path, b"10.0.0.1:7000\n\xff\0\n10.0.0.\n\n [::1]:7000\n10.0.0.2:7")
            .expect("written");
        assert_eq!(read(&path).expect("read")[..2], addrs[..]);
        fs::write(&path, vec![b'7'; 1 << 20]).expect("written");
        assert_eq!(read(&path).expect_err("too large").kind(), io::ErrorKind::FileTooLarge);
        for (way, bytes) in text::as_saved("10.0.0.1:7000, # db-1\n# a, 10.0.0.9:1\n[::1]:7000") {
            fs::write(&path, bytes).expect("written");
            assert_eq!(read(&path).expect("read"), addrs, "{way}");
        }
    }
}
