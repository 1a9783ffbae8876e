//! The services of the extensions keep every message of the releases (`tests/golden/README.md`).
//!
//! Each crate checks its service against a layouts file, which a developer can write anew. That
//! file may gain methods, but must keep all lines of the release's copy.

use crate::{assert_none, read, root, walk};

/// The name of each copy in a release's folder `layouts`, and the crate's present file.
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

#[test]
fn services_keep_the_layouts_of_the_release() {
    let (mut copies, mut complaints) = (Vec::new(), Vec::new());
    for release in ["b9e977b3", "c5a69bc1", "bfe90230", "cf7fada8", "8102d770"] {
        walk(&root().join(format!("tests/golden/{release}/layouts")), &mut copies, &[".layouts"]);
    }
    for copy in copies {
        let is_named = |(name, _): &(&str, &str)| copy.ends_with(format!("{name}.layouts"));
        let (name, file) = FILES.into_iter().find(is_named).expect("each copy has an original");
        let released = read(&copy);
        assert!(released.contains(": fingerprint "), "the copy of {name} lists no method");
        let present = read(&root().join(file));
        let lost = released.lines().filter(|line| !present.lines().any(|it| it == *line));
        complaints.extend(lost.map(|line| format!("{file} has lost `{line}`")));
    }
    assert_none(&complaints);
}
