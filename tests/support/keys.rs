//! Numbered secrets, and the change from one to another.

use chinwag::{Node, Secret};

/// Returns the secret with this number.
pub fn secret(number: u8) -> Secret {
    Secret::from_bytes([number; 32])
}

/// Installs the secret `number` on all `nodes`, and then has each of them use it. That replaces
/// their connections.
pub fn rotate<'a>(nodes: impl IntoIterator<Item = &'a Node>, number: u8) {
    let installed = Vec::from_iter(nodes.into_iter().map(|node| {
        let keys = node.security().expect("the node is encrypted");
        (keys.install(&secret(number)).expect("the keyring has room"), keys)
    }));
    for (id, keys) in installed {
        keys.use_key(id).expect("the key is installed");
    }
}
