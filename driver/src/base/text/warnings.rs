//! Warnings about settings that are valid, but probably mistyped.

use chinwag_core::__driver::excerpt;

use super::{QUOTES, seeds, trim};

/// Returns a warning if a cluster's name has characters that a shell or a file has probably added.
pub fn cluster_warning(name: &str) -> Option<String> {
    let quoted = excerpt(name);
    if name.contains(char::REPLACEMENT_CHARACTER) {
        return Some(format!(
            "the cluster name {quoted:?} has a character that could not be decoded: save the file \
             that holds it as UTF-8"
        ));
    }
    let bare = trim(name).trim_matches(QUOTES);
    (bare != name || name.contains(char::is_control)).then(|| {
        format!(
            "the cluster name {quoted:?} has white space, quotes or invisible characters, and they \
             count: nodes whose name lacks them are in another cluster"
        )
    })
}

/// Returns a warning for each seed in `list` that has a character which no host name has, such as
/// a stray quote. That is no error, because a node can still join through its other seeds.
pub fn seed_warnings(list: &str) -> impl Iterator<Item = String> {
    seeds(list).filter_map(|seed| {
        let (host, _port) = seed.rsplit_once(':')?;
        let stray =
            host.chars().find(|char| !char.is_alphanumeric() && !"-._:[]".contains(*char))?;
        let kind = if QUOTES.contains(&stray) { "quote" } else { "character" };
        let seed = excerpt(seed);
        Some(format!(
            "the seed {seed:?} has the stray {kind} {stray:?}, so its host will not be found"
        ))
    })
}

/// Returns a warning for each setting that is zero. An entry has the setting's name, whether it is
/// zero, and the effect of a zero.
pub fn zero_warnings(settings: &[(&str, bool, &str)]) -> Vec<String> {
    let mut warnings = Vec::new();
    for &(name, is_zero, effect) in settings {
        if is_zero {
            warnings.push(format!("`{name}` is zero, which does not turn it off: {effect}"));
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_stray_characters_in_a_seed_cause_a_warning() {
        assert_eq!(seed_warnings("db-1.shop_eu.:1, [::1]:2 10.0.0.1:3").count(), 0);
        assert_eq!(seed_warnings("\"a:1, a':1, “a:1, $HOST:1, seeds=a:1").count(), 5);
    }
}
