//! [`KeyringFile`]: a file that preserves a node's keys across restarts.
//!
//! ```text
//! # The keys of one chinwag node. The first is in use.
//! <64 hexadecimal digits>
//! <64 hexadecimal digits>
//! known 6cf1ca33
//! ```

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use chinwag_core::seal::{KEYS_MAX, KeyId};
use zeroize::Zeroizing;

use super::secret::{Secret, SecretError, invalid, of_file, read_private};
use crate::base::sync::lock;
use crate::base::text;

const HEADING: &str = "# The keys of one chinwag node. The first is in use.\n";
const KNOWN: &str = "known ";

/// The maximum number of former key ids that the file remembers, in addition to a full keyring.
const KNOWN_MAX: usize = 256;

pub(super) struct KeyringFile {
    path: PathBuf,
    /// The ids of the keys that the node has or has removed, oldest first. They distinguish a new
    /// secret from a removed one that is still in the node's configuration.
    known: Mutex<Vec<KeyId>>,
}

impl KeyringFile {
    /// Loads or creates the file, and merges in the configured secrets `given`. Returns the file
    /// and the secrets to start with, the one in use first.
    ///
    /// A first given secret that the file does not know replaces the saved keys. Other unknown
    /// secrets are appended.
    pub(super) fn open(
        path: PathBuf,
        given: &[Secret],
        id_of: impl Fn(&Secret) -> KeyId,
    ) -> Result<(Self, Vec<Secret>), SecretError> {
        #[cfg(unix)]
        close_to_group(&path);
        let (mut secrets, mut known) = match read_private(&path) {
            Ok(text) => parse(&path, &text)?,
            Err(SecretError::File { error, .. })
                if error.kind() == ErrorKind::NotFound && !given.is_empty() =>
            {
                (Vec::new(), Vec::new())
            }
            Err(error) => return Err(error),
        };

        let ids = |secrets: &[Secret]| secrets.iter().map(&id_of).collect::<Vec<_>>();
        let saved = ids(&secrets);
        remember(&mut known, saved.iter().copied());

        let replaces_saved = given.first().is_some_and(|first| !known.contains(&id_of(first)));
        if replaces_saved {
            // The new secret may be a mistake, so a rollback must be able to restore these keys.
            known.retain(|id| !saved.contains(id));
            secrets.clear();
        }

        // A known key is in the keyring already, or was removed and is never restored.
        secrets.extend(given.iter().filter(|secret| !known.contains(&id_of(secret))).cloned());
        if secrets.len() > KEYS_MAX {
            return Err(invalid(&path, &format!("a keyring has {KEYS_MAX} keys at most")));
        }

        let file = Self { path, known: Mutex::new(known) };
        let keys = ids(&secrets);
        if keys != saved {
            file.save(keys.iter().copied().zip(&secrets))?;
        }

        let path = &file.path;
        if !keys.starts_with(&saved) {
            tracing::warn!(
                target: "chinwag::security",
                "the node is started with a new secret, which replaces the keys in {path:?}"
            );
        } else if !given.is_empty() && keys != ids(given) {
            tracing::warn!(
                target: "chinwag::security",
                "the node starts with the keys {keys:?} of {path:?}, not with the {:?} that it was \
                 given: only `use_key` and `remove` change those", ids(given)
            );
        }
        Ok((file, secrets))
    }

    /// Replaces the file atomically with `keys`, of which the first is the key in use.
    pub(super) fn save<'a>(
        &self,
        keys: impl Iterator<Item = (KeyId, &'a Secret)>,
    ) -> Result<(), SecretError> {
        // Allocate enough for a full file, so that no reallocation leaves a copy of the secrets.
        let mut text = Zeroizing::new(String::with_capacity(8 << 10));
        text.push_str(HEADING);
        let mut known = lock(&self.known).clone();
        for (id, secret) in keys {
            text.push_str(&secret.line());
            remember(&mut known, [id]);
        }
        text.extend(known.iter().map(|id| format!("{KNOWN}{id}\n")));
        text::replace(&self.path, &text, 0o600).map_err(|error| of_file(&self.path, error))?;
        *lock(&self.known) = known;
        Ok(())
    }
}

/// Resets the file's mode from 660 to 600, because Kubernetes' `fsGroup` grants group access at
/// every mount. Other modes stay as they are. A file that is open to everybody, or has mode 660 and
/// another owner, is therefore refused later.
#[cfg(unix)]
fn close_to_group(path: &Path) {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt as _;

    let is_open_to_group =
        path.is_file() && super::secret::mode_of(path).is_ok_and(|mode| mode == 0o660);
    if is_open_to_group && fs::set_permissions(path, Permissions::from_mode(0o600)).is_ok() {
        tracing::info!(
            target: "chinwag::security",
            "the group of {path:?} could write it, as after a mount with `fsGroup`: its mode is \
             600 again"
        );
    }
}

/// Moves or appends `ids` to the end of `known`, and drops the oldest ids beyond the limit.
fn remember(known: &mut Vec<KeyId>, ids: impl IntoIterator<Item = KeyId>) {
    for id in ids {
        known.retain(|other| *other != id);
        known.push(id);
    }
    known.drain(..known.len().saturating_sub(KNOWN_MAX + KEYS_MAX));
}

fn parse(path: &Path, text: &str) -> Result<(Vec<Secret>, Vec<KeyId>), SecretError> {
    let mut secrets = Vec::new();
    let mut known = Vec::new();
    for (number, line) in (1..).zip(text.lines().map(str::trim)) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let wrong = |why: &dyn std::fmt::Display| invalid(path, &format!("line {number}: {why}"));
        match line.strip_prefix(KNOWN) {
            Some(key) => known.push(key.trim().parse().map_err(|error| wrong(&error))?),
            None => secrets.push(line.parse().map_err(|error| wrong(&error))?),
        }
    }
    if secrets.is_empty() {
        return Err(invalid(path, "the file has no secret"));
    }
    Ok((secrets, known))
}
