//! What is found in one file, from its tokens, so that strings and comments cannot mislead.

use proc_macro2::{Delimiter, Group, TokenStream, TokenTree};

/// One Rust file.
pub(crate) struct Source {
    pub(crate) name: String,
    /// Whether all of it is tests: under `tests/`, or a `tests.rs`.
    pub(crate) is_test: bool,
    /// Where something is unfinished or ignored, as complaints.
    pub(crate) unfinished: Vec<String>,
    /// Where `unsafe` is said, as complaints.
    pub(crate) unsafes: Vec<String>,
}

impl Source {
    /// Reads `text`; `name` is its path from the root of the repository, with `/`.
    pub(crate) fn parse(name: &str, text: &str) -> Self {
        let tokens: TokenStream = text.parse().unwrap_or_else(|error| panic!("{name}: {error}"));
        let mut source = Self {
            name: name.into(),
            is_test: name.contains("/tests/") || name.ends_with("/tests.rs"),
            unfinished: Vec::new(),
            unsafes: Vec::new(),
        };
        source.scan(tokens);
        source
    }

    fn scan(&mut self, tokens: TokenStream) {
        let tokens: Vec<TokenTree> = tokens.into_iter().collect();
        for (at, token) in tokens.iter().enumerate() {
            let rest = &tokens[at + 1..];
            match token {
                TokenTree::Group(group) => self.scan(group.stream()),
                TokenTree::Ident(word) => self.look_at(&word.to_string(), token, rest),
                TokenTree::Punct(_) if is_ignore(token, rest) => {
                    self.complain_unfinished(token, "#[ignore]");
                }
                TokenTree::Punct(_) | TokenTree::Literal(_) => {}
            }
        }
    }

    fn look_at(&mut self, word: &str, token: &TokenTree, rest: &[TokenTree]) {
        match word {
            "unsafe" => self.unsafes.push(format!("{}:{}: unsafe", self.name, line(token))),
            "todo" | "unimplemented"
                if matches!(rest.first(), Some(TokenTree::Punct(p))
                    if p.as_char() == '!') =>
            {
                self.complain_unfinished(token, word);
            }
            _ => {}
        }
    }

    fn complain_unfinished(&mut self, token: &TokenTree, what: &str) {
        self.unfinished.push(format!("{}:{}: {what}", self.name, line(token)));
    }
}

fn line(token: &TokenTree) -> usize {
    token.span().start().line
}

fn is_punct(token: &TokenTree, wanted: char) -> bool {
    matches!(token, TokenTree::Punct(punct) if punct.as_char() == wanted)
}

fn group(token: &TokenTree, delimiter: Delimiter) -> Option<&Group> {
    match token {
        TokenTree::Group(group) if group.delimiter() == delimiter => Some(group),
        _ => None,
    }
}

/// The attribute that `#` begins, without spaces.
fn attribute(token: &TokenTree, rest: &[TokenTree]) -> Option<String> {
    let attribute = rest.first().filter(|_| is_punct(token, '#'))?;
    Some(group(attribute, Delimiter::Bracket)?.stream().to_string().replace(' ', ""))
}

fn is_ignore(token: &TokenTree, rest: &[TokenTree]) -> bool {
    let Some(attribute) = attribute(token, rest) else { return false };
    let is_conditional = attribute.starts_with("cfg_attr(") && attribute.contains(",ignore");
    attribute == "ignore" || attribute.starts_with("ignore=") || is_conditional
}

#[test]
fn the_unfinished_the_ignored_and_the_unsafe_are_seen() {
    let text = "#[test]\n#[ignore]\nfn a() { assert!(todo!()) }\n#[ignore = \"slow\"]\n\
        fn b() { unimplemented!() }
        #[cfg_attr(miri, ignore)] fn c() { unsafe {} } // todo!() unsafe\n\
        const S: &str = \"#[ignore] todo!() unsafe\";
        fn ignore(todo: u8) { let ignore = todo; }";
    let source = Source::parse("x", text);
    let unfinished =
        ["x:3: todo", "x:5: unimplemented", "x:2: #[ignore]", "x:4: #[ignore]", "x:6: #[ignore]"];
    let (mut found, mut expected) = (source.unfinished, unfinished.map(String::from).to_vec());
    found.sort();
    expected.sort();
    assert_eq!(found, expected);
    assert_eq!(source.unsafes, ["x:6: unsafe"]);
}
