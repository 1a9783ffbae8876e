//! The agent's key commands: `keys`, `install FILE`, `use KEY`, `remove KEY`, `require`, `reload`.

use std::path::Path;

use chinwag::error::{RequireCertificatesError, SecretError};
use chinwag::security::{KeyId, Security, SecurityMode};
use chinwag::{Node, Secret};
use serde_json::{Value, json};

use super::commands::failure;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum KeyCommand {
    List,
    Install(String),
    Use(KeyId),
    Remove(KeyId),
    Require,
    /// Reloads the certificate files.
    Reload,
}

impl KeyCommand {
    /// Parses a key command. Returns `None` if `name` is not one.
    pub(super) fn parse(name: &str, rest: &str) -> Option<Result<Self, String>> {
        let key = || rest.parse().map_err(|error| format!("{name} KEY: {error}"));
        Some(match (name, rest) {
            ("keys", "") => Ok(Self::List),
            ("require", "") => Ok(Self::Require),
            ("reload", "") => Ok(Self::Reload),
            ("keys" | "require" | "reload", _) => Err(format!("`{name}` stands alone")),
            ("install", "") => Err("install FILE, which holds a secret".to_owned()),
            ("install", file) => Ok(Self::Install(file.to_owned())),
            ("use", _) => key().map(Self::Use),
            ("remove", _) => key().map(Self::Remove),
            _ => return None,
        })
    }

    const fn name(&self) -> &'static str {
        match self {
            Self::List => "keys",
            Self::Install(_) => "install",
            Self::Use(_) => "use",
            Self::Remove(_) => "remove",
            Self::Require => "require",
            Self::Reload => "reload",
        }
    }
}

/// Runs a key command. On success, the reply lists the resulting keys.
pub(super) fn answer(node: &Node, command: &KeyCommand) -> Value {
    let name = command.name();
    let Some(security) = node.security() else {
        return failure(name, "the node was started without a secret");
    };
    let done = match command {
        KeyCommand::List => Ok(()),
        KeyCommand::Install(file) => read_secret(file.as_ref()).and_then(|secret| {
            security.install(&secret).map(drop).map_err(|error| error.to_string())
        }),
        KeyCommand::Use(key) => security.use_key(*key).map_err(|error| error.to_string()),
        KeyCommand::Remove(key) => security.remove(*key).map_err(|error| error.to_string()),
        KeyCommand::Require => require(&security),
        KeyCommand::Reload => {
            security.reload_certificates().map(drop).map_err(|error| error.to_string())
        }
    };
    match done {
        Ok(()) => keys(name, &security),
        Err(error) => failure(name, error),
    }
}

/// Reads a secret. Every error names the file.
pub(super) fn read_secret(file: &Path) -> Result<Secret, String> {
    Secret::from_file(file).map_err(|error| match error {
        SecretError::Format => format!("{}: {error}", file.display()),
        _ => error.to_string(),
    })
}

/// Requires the secret from all peers, and also a certificate if this node has one.
fn require(security: &Security<'_>) -> Result<(), String> {
    security.require().map_err(|error| error.to_string())?;
    match security.require_certificates() {
        Ok(()) | Err(RequireCertificatesError::NoCertificate) => Ok(()),
        Err(error) => Err(error.to_string()),
    }
}

fn keys(name: &str, security: &Security<'_>) -> Value {
    let peers = security.peers().into_iter();
    let peers: Vec<Value> =
        peers.map(|(id, key)| json!({ "id": id.get(), "key": key.to_string() })).collect();
    let [in_clear, uncertified] = [security.in_clear(), security.uncertified()]
        .map(|ids| ids.iter().map(|id| id.get()).collect::<Vec<_>>());
    let refusals = security.refusals().into_iter();
    let refusals: Value = refusals.map(|(reason, count)| (reason.to_string(), count)).collect();
    let all: Vec<String> = security.keys().iter().map(KeyId::to_string).collect();
    json!({
        "reply": name,
        "in_use": security.key_in_use().to_string(),
        "keys": all,
        "is_transitional": security.mode() == SecurityMode::Transitional,
        "peers": peers,
        "in_clear": in_clear,
        "uncertified": uncertified,
        "refusals": refusals,
    })
}
