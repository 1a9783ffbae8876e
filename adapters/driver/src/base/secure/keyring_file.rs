//! [`KeyringFile`]: the keys of a node, kept for its next start.
//!
//! ```text
//! # The keys of one chinwag node. The first is in use.
//! <64 hexadecimal digits>
//! <64 hexadecimal digits>
//! started-with 6cf1ca33
//! ```

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use chinwag_core::seal::KeyId;
use zeroize::Zeroizing;

use super::secret::{Secret, SecretError, invalid, of_file, read_private};
use crate::base::text;

const HEADING: &str = "# The keys of one chinwag node. The first is in use.\n";
const STARTED_WITH: &str = "started-with ";

pub(super) struct KeyringFile {
    path: PathBuf,
    /// The key of the secret that the builder was given. It tells a secret that is still configured
    /// after its removal from one that the operator has put there since.
    started_with: Option<KeyId>,
}

impl KeyringFile {
    /// Opens the file, or makes it of the `given` secrets. Returns the secrets that the node starts
    /// with, the one to use first.
    pub(super) fn open(
        path: PathBuf,
        given: Vec<Secret>,
        id_of: impl Fn(&Secret) -> KeyId,
    ) -> Result<(Self, Vec<Secret>), SecretError> {
        let (saved, before) = match read_private(&path) {
            Ok(text) => parse(&path, &text)?,
            Err(SecretError::File { error, .. })
                if error.kind() == ErrorKind::NotFound && !given.is_empty() =>
            {
                (Vec::new(), None)
            }
            Err(error) => return Err(error),
        };
        let started_with = given.first().map(&id_of).or(before);
        let is_new =
            started_with != before && saved.iter().all(|it| Some(id_of(it)) != started_with);
        if is_new && !saved.is_empty() {
            tracing::warn!(
                target: "chinwag::security",
                "the node is started with a new secret, which replaces the keys in {}",
                path.display()
            );
        }
        let (file, secrets) = (Self { path, started_with }, if is_new { given } else { saved });
        if started_with != before {
            file.save(&secrets)?;
        }
        Ok((file, secrets))
    }

    /// Replaces the file, whole or not at all. The first of `secrets` is in use.
    pub(super) fn save<'a>(
        &self,
        secrets: impl IntoIterator<Item = &'a Secret>,
    ) -> Result<(), SecretError> {
        // Room for a full keyring, so that growing leaves no copy behind.
        let mut text = Zeroizing::new(String::with_capacity(1_024));
        text.push_str(HEADING);
        secrets.into_iter().for_each(|secret| text.push_str(&secret.line()));
        if let Some(key) = self.started_with {
            text.push_str(&format!("{STARTED_WITH}{key}\n"));
        }
        text::replace(&self.path, &text, 0o600).map_err(|error| of_file(&self.path, error))
    }
}

fn parse(path: &Path, text: &str) -> Result<(Vec<Secret>, Option<KeyId>), SecretError> {
    let (mut secrets, mut started_with) = (Vec::new(), None);
    for (number, line) in (1..).zip(text.lines().map(str::trim)) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let wrong = |why: &dyn std::fmt::Display| invalid(path, &format!("line {number}: {why}"));
        match line.strip_prefix(STARTED_WITH) {
            Some(key) => started_with = Some(key.trim().parse().map_err(|error| wrong(&error))?),
            None => secrets.push(line.parse().map_err(|error| wrong(&error))?),
        }
    }
    if secrets.is_empty() {
        return Err(invalid(path, "the file has no secret"));
    }
    Ok((secrets, started_with))
}
