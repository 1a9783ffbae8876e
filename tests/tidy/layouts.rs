//! The services of the extensions keep the messages of the last release
//! (`tests/golden/README.md`).
//!
//! Each crate checks its service against a layouts file, which a developer can write anew. That
//! file may gain methods, but must keep all lines of the release's copy.

use crate::{assert_none, read, root};

/// The name of each copy in the release's folder `layouts`, and the crate's present file.
const FILES: [(&str, &str); 8] = [
    ("admin", "extensions/admin/src/service.layouts"),
    ("leases", "extensions/leases/src/service.layouts"),
    ("leases-operator", "extensions/leases/src/operator.layouts"),
    ("raft", "integrations/openraft/src/replicated/service.layouts"),
    ("registry", "extensions/share/src/registry/service.layouts"),
    ("store", "extensions/store/src/replica/wire.layouts"),
    ("store-operator", "extensions/store/src/api/operator.layouts"),
    ("topics", "extensions/share/src/topics/service.layouts"),
];

/// Methods that the release serves, but calls only on members that are now refused as too old.
const UNCALLED: [&str; 2] = ["chinwag.leases.offer", "chinwag.leases.vote"];

fn is_uncalled(line: &str) -> bool {
    let (method, _) = line.split_once(':').unwrap_or_default();
    let (name, _) = method.split_once(" re").unwrap_or((method, ""));
    UNCALLED.contains(&name)
}

#[test]
fn services_keep_the_layouts_of_the_release() {
    let mut complaints = Vec::new();
    for (name, file) in FILES {
        let released = read(&root().join(format!("tests/golden/75c9c8e8/layouts/{name}.layouts")));
        assert!(released.contains(": fingerprint "), "the copy of {name} lists no method");

        let present = read(&root().join(file));
        let needed = released.lines().filter(|line| !is_uncalled(line));
        let lost = needed.filter(|line| !present.lines().any(|it| it == *line));
        complaints.extend(lost.map(|line| format!("{file} has lost `{line}`")));
    }
    assert_none(&complaints);
}
