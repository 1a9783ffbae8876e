//! [`check_layouts`]: compares the structure of a service's message types (its *layouts*) with a
//! text file that is checked in.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use chinwag_core::layout::TypeLayout;
use chinwag_core::rpc::CallPart;

use crate::base::{debug_as_display, text};
use crate::serve::service::{AddServiceError, Declaration, Service};
use crate::serve::signature::Signature;

/// The environment variable that makes [`check_layouts`] write its file.
const WRITE: &str = "CHINWAG_WRITE_LAYOUTS";

/// The most bytes of a layouts file. That of the store has about 20 kB.
const FILE_LEN_MAX: usize = 64 << 20;

/// The words after a method's name in the path of the entry that lists its parameters.
const PARAMETERS: &str = " (parameters)";

/// The words after a method's name in the paths of the error that its function returns.
const RETURNED_ERROR: &str = " returned error";

/// Compares the layouts (the structure of the message types) of `S` with the file at `path`. Call
/// it in a test, to catch an incompatible change to a message before it is deployed.
///
/// For a function of `#[service]`, it also fails if its signature gains, loses or changes an
/// `app_error` type, or if parameters swap places. A new name for a parameter passes. A file from
/// before 0.2 lacks these lines, and is not checked for them until you write it again.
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
    let differences = match text::read(&path, FILE_LEN_MAX) {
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

        let mut entries = Vec::new();
        for (part, layout) in method.layouts.parts() {
            let root = format!("{name} {part}");
            match layout {
                Some(layout) => entries.extend(layout_entries(&root, layout)),
                // Every method has a request and a reply, but only a stream has chunks.
                None if matches!(part, CallPart::Request | CallPart::Reply) => {
                    entries.push((root, "unchecked".to_owned()));
                }
                None => {}
            }
        }
        entries.extend(signature_entries(&name, method.signature));
        text.extend(entries.into_iter().map(|(path, value)| format!("{path}: {value}\n")));
    }
    text
}

fn layout_entries(root: &str, layout: TypeLayout) -> Vec<(String, String)> {
    let hash = (format!("{root} (hash)"), layout.hash().to_string());
    [hash].into_iter().chain(layout.lines(root)).collect()
}

fn signature_entries(method: &str, signature: Signature) -> Vec<(String, String)> {
    let mut entries = Vec::new();
    if !signature.parameters.is_empty() {
        entries.push((format!("{method}{PARAMETERS}"), signature.parameters.join(", ")));
    }

    let root = format!("{method}{RETURNED_ERROR}");
    let Some(error) = signature.error else {
        entries.push((root, "status".to_owned()));
        return entries;
    };

    entries.push((format!("{root} (name)"), error.name.to_owned()));
    match error.layout {
        Some(layout) => entries.extend(layout_entries(&root, layout)),
        None => entries.push((root, format!("{} unchecked bytes", error.size))),
    }
    entries
}

/// Returns one sentence for each entry that was changed, removed or added between two layout files.
/// Hashes derive from the other lines, so they are reported only if nothing else differs.
fn differences(recorded: &str, current: &str) -> Vec<String> {
    fn entries(text: &str) -> BTreeMap<&str, &str> {
        // Editors add spaces at the end of a line.
        let lines = text.lines().map(str::trim_end);
        let lines =
            lines.filter(|line| !line.is_empty() && *line != "#" && !line.starts_with("# "));
        lines.map(|line| line.split_once(": ").unwrap_or((line, ""))).collect()
    }

    let mut recorded = entries(recorded);
    let mut current = entries(current);

    // A list of parameters is compared only if some have swapped places.
    recorded.retain(|path, was| {
        !path.ends_with(PARAMETERS) || current.get(path).is_some_and(|now| are_swapped(was, now))
    });
    // A signature is compared only as far as the file has recorded it.
    current.retain(|path, _| match path.split_once(RETURNED_ERROR) {
        Some((method, _)) => recorded.contains_key(&*format!("{method}{RETURNED_ERROR}")),
        None => !path.ends_with(PARAMETERS) || recorded.contains_key(path),
    });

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

/// Returns whether some names of the list `was` have only exchanged their places in `now`. A name
/// that takes the place of a name which is gone counts as a rename.
fn are_swapped(was: &str, now: &str) -> bool {
    let was = Vec::from_iter(was.split(", "));
    let new_place = |&place: &usize| {
        let name = *was.get(place)?;
        now.split(", ").position(|other| other == name)
    };

    // Follow each name to its new place, and then the name that stood there. A swap leads back.
    (0..was.len()).any(|start| {
        let first = new_place(&start);
        let mut places = std::iter::successors(first, new_place).take(was.len());
        first != Some(start) && places.any(|place| place == start)
    })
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
