//! The services of the extensions keep the messages of the last release
//! (`tests/upgrade/golden/README.md`).
//!
//! Each crate checks its service against a layouts file, which a developer can write anew. That
//! file may gain methods, but must keep all lines of the release's copy.

use crate::{assert_none, read, root};

/// The name of each copy in the release's folder `layouts`, and the crate's present file.
const FILES: [(&str, &str); 8] = [
    ("admin", "extensions/admin/src/service.layouts"),
    ("leases", "extensions/leases/src/service.layouts"),
    ("leases-operator", "extensions/leases/src/operator.layouts"),
    ("raft", "extensions/raft/src/replicated/service.layouts"),
    ("registry", "extensions/share/src/registry/service.layouts"),
    ("store", "extensions/store/src/replica/wire.layouts"),
    ("store-operator", "extensions/store/src/api/operator.layouts"),
    ("topics", "extensions/share/src/topics/service.layouts"),
];

#[test]
fn services_keep_the_layouts_of_the_release() {
    let mut complaints = Vec::new();
    for (name, file) in FILES {
        let released =
            read(&root().join(format!("tests/upgrade/golden/2667ce1b/layouts/{name}.layouts")));
        assert!(released.contains(": fingerprint "), "the copy of {name} lists no method");

        let present = read(&root().join(file));
        let lost = released.lines().filter(|line| !present.lines().any(|it| it == *line));
        complaints.extend(lost.map(|line| format!("{file} has lost `{line}`")));
    }
    assert_none(&complaints);
}
