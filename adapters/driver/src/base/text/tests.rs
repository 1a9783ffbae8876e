use super::*;

/// The ways in which editors and shells save `text`, each with its name.
pub(crate) fn as_saved(text: &str) -> Vec<(&'static str, Vec<u8>)> {
    let windows = text.replace('\n', "\r\n");
    let marked = format!("\u{feff}{windows}");
    vec![
        ("as it is", text.into()),
        ("with a byte order mark", format!("\u{feff}{text}").into()),
        ("with CR LF", windows.clone().into()),
        ("with CR", text.replace('\n', "\r").into()),
        ("with the end mark of DOS", format!("{text}\u{1a}").into()),
        ("as UTF-16 LE", marked.encode_utf16().flat_map(u16::to_le_bytes).collect()),
        ("as UTF-16 BE", marked.encode_utf16().flat_map(u16::to_be_bytes).collect()),
        ("as unmarked UTF-16", windows.encode_utf16().flat_map(u16::to_le_bytes).collect()),
    ]
}

#[test]
fn a_text_is_the_same_however_it_is_saved() {
    let text = "one\n\ntw\u{f6}\n";
    for (way, bytes) in as_saved(text) {
        assert_eq!(decode(&bytes), text, "{way}");
    }
    assert_eq!(decode(b"# M\xfcller\none"), "# M\u{fffd}ller\none");
}

#[test]
fn a_file_past_the_limit_is_refused() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("large");
    let file = File::create(&path).expect("created");
    file.set_len(1 << 10).expect("grown");
    assert_eq!(read(&path, 1 << 10).expect("it fits").len(), 1 << 10);
    file.set_len(300 << 20).expect("grown");
    let error = read(&path, 1 << 20).expect_err("too large");
    assert_eq!(error.to_string(), "the file is too large: the limit is 1 MiB");
    #[cfg(unix)]
    assert_eq!(read("/dev/zero", 100).expect_err("endless").kind(), ErrorKind::FileTooLarge);
}

#[test]
fn a_list_of_seeds_is_the_same_however_it_is_typed() {
    for list in ["a:1,b:2", " a:1, b:2,", "a:1;b:2", "a:1  b:2", "\u{feff}a:1\r\nb:2\n", "a:1,,b:2"]
    {
        assert_eq!(seeds(list).collect::<Vec<_>>(), ["a:1", "b:2"], "{list:?}");
    }
    assert_eq!(seeds("db 1:7000").collect::<Vec<_>>(), ["db 1:7000"]);
    assert_eq!(seeds(" , ").count(), 0);
}
