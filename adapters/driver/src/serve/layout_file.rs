//! [`check_layouts`]: compares the structure of a service's message types (its *layouts*) with a
//! text file that is checked in.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use chinwag_core::rpc::CallPart;

use crate::base::debug_as_display;
use crate::serve::service::{AddServiceError, Declaration, Service};

/// The environment variable that makes [`check_layouts`] write its file.
const WRITE: &str = "CHINWAG_WRITE_LAYOUTS";

/// Compares the layouts (the structure of the message types) of `S` with the file at `path`. Call
/// it in a test, to catch an incompatible change to a message before it is deployed.
///
/// If the environment variable `CHINWAG_WRITE_LAYOUTS` is `1`, it writes the file instead. Check
/// the file in. A relative path starts at the package, where cargo runs tests.
///
/// ```no_run
/// # fn example<Shop: chinwag::Service>() -> Result<(), chinwag::error::LayoutsError> {
/// chinwag::messages::check_layouts::<Shop>("tests/shop.layouts")?;
/// # Ok(())
/// # }
/// ```
///
/// # Errors
/// [`LayoutsError`], which names each field that has changed.
pub fn check_layouts<S: Service>(path: impl AsRef<Path>) -> Result<(), LayoutsError> {
    let path = path.as_ref().to_owned();
    let current = layouts_text::<S>().map_err(LayoutsError::Service)?;
    if std::env::var_os(WRITE).is_some_and(|value| value == "1") {
        let written = path.parent().map_or(Ok(()), fs::create_dir_all);
        let written = written.and_then(|()| fs::write(&path, current));
        return written.map_err(|source| LayoutsError::File { path, source });
    }
    let differences = match fs::read_to_string(&path) {
        Ok(recorded) => differences(&recorded, &current),
        Err(source) => return Err(LayoutsError::File { path, source }),
    };
    if differences.is_empty() { Ok(()) } else { Err(LayoutsError::Changed { path, differences }) }
}

/// Returns the text that [`check_layouts`] keeps in its file: a line for each method, and for each
/// field, variant and element of its bodies.
///
/// # Errors
/// [`AddServiceError`] if a name is invalid, or two methods have the same name or fingerprint.
pub fn layouts_text<S: Service>() -> Result<String, AddServiceError> {
    Ok(text_of(&Declaration::of::<S>()?))
}

/// Returns the layout file of `service`. Each entry is a line of the form `path: value`.
fn text_of(service: &Declaration) -> String {
    let mut text = format!("# Written by chinwag's `check_layouts` with {WRITE}=1.\n");
    for (name, method) in &service.methods {
        let name = format!("{}.{name}", service.name);
        text += &format!("\n{name}: fingerprint {:016x}\n", method.fingerprint.get());

        for (part, layout) in method.layouts.parts() {
            let root = format!("{name} {part}");
            let lines = match layout {
                Some(layout) => {
                    let hash = (format!("{root} (hash)"), layout.hash().to_string());
                    [hash].into_iter().chain(layout.lines(&root)).collect()
                }
                // Every method has a request and a reply, but only a stream has chunks.
                None if matches!(part, CallPart::Request | CallPart::Reply) => {
                    vec![(root, "unchecked".to_owned())]
                }
                None => Vec::new(),
            };
            text.extend(lines.into_iter().map(|(path, value)| format!("{path}: {value}\n")));
        }
    }
    text
}

/// Returns one sentence for each entry that was changed, removed or added between two layout files.
/// Hashes derive from the other lines, so they are reported only if nothing else differs.
fn differences(recorded: &str, current: &str) -> Vec<String> {
    fn entries(text: &str) -> BTreeMap<&str, &str> {
        // Editors add a byte order mark, and spaces at the end of a line.
        let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim_end);
        let lines =
            lines.filter(|line| !line.is_empty() && *line != "#" && !line.starts_with("# "));
        lines.map(|line| line.split_once(": ").unwrap_or((line, ""))).collect()
    }

    let recorded = entries(recorded);
    let current = entries(current);

    let changed = recorded.iter().filter_map(|(path, was)| match current.get(path) {
        Some(now) if now == was => None,
        Some(now) => Some((path, format!("{path} was `{was}`, and is `{now}`"))),
        None => Some((path, format!("{path} is gone: `{was}`"))),
    });
    let new = current.iter().filter(|(path, _)| !recorded.contains_key(*path));
    let new = new.map(|(path, now)| (path, format!("{path} is new: `{now}`")));

    let (hashes, fields): (Vec<_>, Vec<_>) =
        changed.chain(new).partition(|(path, _)| path.ends_with("(hash)"));
    let reported = if fields.is_empty() { hashes } else { fields };
    reported.into_iter().map(|(_, sentence)| sentence).collect()
}

/// Why [`check_layouts`] failed.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum LayoutsError {
    /// The service's layouts differ from the recorded ones.
    #[non_exhaustive]
    #[error(
        "the layouts differ from those in {path}:\n{}Deployed nodes cannot call a changed method: \
         keep it, and add the new one under another name. A new method is harmless. To accept the \
         layouts, run the test with {WRITE}=1.",
        .differences.iter().map(|sentence| format!("  {sentence}\n")).collect::<String>()
    )]
    Changed {
        /// The path of the layouts file.
        path: PathBuf,
        /// A sentence for each method or field that is changed, gone or new.
        differences: Vec<String>,
    },
    /// The file could not be read or written.
    #[non_exhaustive]
    #[error("{path}: {source} (run the test with {WRITE}=1 to write it)")]
    File {
        /// The path of the layouts file.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The service has an invalid name, or two methods with the same name or fingerprint.
    #[error("{0}")]
    Service(#[source] AddServiceError),
}

debug_as_display!(LayoutsError);
