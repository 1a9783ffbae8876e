//! One binding for each statement: the libraries have no `let (a, b) = (x, y);`, no such
//! assignment, and no `let (a, b) = Default::default();`. A swap is allowed, and so is a tuple that
//! a `match`, an `if let` or a `let … else` examines.

use proc_macro2::{Delimiter, Group, TokenStream, TokenTree};

use crate::layers::is_punct;
use crate::{assert_none, library_sources, read, root};

/// Returns the statements of `text` that build a tuple only to take it apart.
fn joined_statements(text: &str) -> Vec<String> {
    let tokens = text.parse().unwrap_or_else(|error| panic!("{error}: {text}"));
    let mut found = Vec::new();
    scan(tokens, &mut found);
    found
}

fn scan(tokens: TokenStream, found: &mut Vec<String>) {
    let tokens = Vec::from_iter(tokens);
    for (at, token) in tokens.iter().enumerate() {
        let TokenTree::Group(group) = token else { continue };

        if is_tuple(group)
            && may_precede_targets(&tokens[..at])
            && let Some(value) = assigned_value(&tokens[at + 1..])
            && joins_values(group, value)
        {
            found.push(format!("{group} = {}", TokenStream::from_iter(value.to_vec())));
        }
        scan(group.stream(), found);
    }
}

fn is_tuple(group: &Group) -> bool {
    group.delimiter() == Delimiter::Parenthesis && elements(group).len() > 1
}

/// Returns whether a tuple after these tokens is a pattern or a target, and not a type.
fn may_precede_targets(before: &[TokenTree]) -> bool {
    match before {
        // The start of a block, or the end of a block or of an attribute.
        [] | [.., TokenTree::Group(_)] => true,
        [.., TokenTree::Ident(word)] => word == "let",
        // The arrow of a `match` arm.
        [.., equals, arrow] if is_punct(equals, '=') && is_punct(arrow, '>') => true,
        // The end of a statement, or of a closure's arguments.
        [.., last] => is_punct(last, ';') || is_punct(last, '|'),
    }
}

/// Returns the tokens of `value` in `= value` at the start of `rest`, up to the statement's end.
fn assigned_value(rest: &[TokenTree]) -> Option<&[TokenTree]> {
    let after_type = match rest {
        [colon, _type, after_type @ ..] if is_punct(colon, ':') => after_type,
        _ => rest,
    };
    let (equals, after) = after_type.split_first()?;
    if !is_punct(equals, '=') {
        return None;
    }
    after.split(|token| is_punct(token, ';') || is_punct(token, ',')).next()
}

/// Returns whether `value` only lists one value for each of the `targets`. A tuple that a pattern
/// examines is followed by `else`, a block or `&&`.
fn joins_values(targets: &Group, value: &[TokenTree]) -> bool {
    match value {
        [TokenTree::Group(values)] => is_tuple(values) && !is_swap(targets, values),
        [TokenTree::Ident(owner), _, _, TokenTree::Ident(function), TokenTree::Group(_)] => {
            owner == "Default" && function == "default"
        }
        _ => false,
    }
}

/// Returns whether the values are the targets in another order.
fn is_swap(targets: &Group, values: &Group) -> bool {
    let mut targets = elements(targets);
    let mut values = elements(values);
    if targets == values {
        return false;
    }

    targets.sort();
    values.sort();
    targets == values
}

/// Returns the texts between the commas of `group`.
fn elements(group: &Group) -> Vec<String> {
    let tokens = Vec::from_iter(group.stream());
    let parts = tokens.split(|token| is_punct(token, ',')).filter(|part| !part.is_empty());
    parts.map(|part| part.iter().map(ToString::to_string).collect()).collect()
}

#[test]
fn each_statement_of_the_libraries_binds_one_value() {
    let mut complaints = Vec::new();
    for name in library_sources() {
        // Splitting all files into tokens takes seconds. rustfmt leaves only these spellings.
        let text = read(&root().join(&name));
        if ![") = (", ") = Default::", ") =\n"].iter().any(|spelling| text.contains(spelling)) {
            continue;
        }

        for statement in joined_statements(&text) {
            let name = name.display();
            complaints.push(format!("{name}: write one statement for each value of {statement}"));
        }
    }
    assert_none(&complaints);
}

#[test]
fn a_joined_statement_is_found_in_every_form() {
    for text in [
        "let (a, b) = (x, y);",
        "let (mut a, b, _) = (f(x, y), |p, q| p + q, z,);",
        "let (a, b): (u8, Map<K, V>) = (x, y);",
        "let ((a, b), c) = (f(), z);",
        "let (a, b) = (a, b);",
        "let (a, b, c) = Default::default();",
        "(self.a, self.b) = Default::default();",
        "f(); (self.a, self.b) = (x, y);",
        "if c {} (a, b) = (b, a + b);",
        "match c { None => (a, b) = (x, y), _ => {} }",
        "with(|m| (m.a, m.b) = (x, y))",
        "macro_rules! m { () => { let (a, b) = ($x, $y); } }",
    ] {
        assert_eq!(joined_statements(&format!("fn f() {{ {text} }}")).len(), 1, "{text}");
    }
}

#[test]
fn swaps_and_examined_tuples_are_allowed() {
    for text in [
        "(a, b) = (b, a);",
        "(self.a, self.b) = (self.b, self.a);",
        "match (x, y) { (0, b) => (b, 0), (a, b) => (a, b) }",
        "let (Some(a), Some(b)) = (x, y) else { return };",
        "if let (Some(a), 0) = (x, y) {}",
        "while let (Some(a), 0) = (x, y) && a > 0 {}",
        "let (a, b) = f(x, y);",
        "let (a, b) = Pair::default().split();",
        "let (a, b) = if c { (x, y) } else { (y, x) };",
        "let pair: (u8, u8) = (x, y);",
        "const PAIR: (u8, u8) = (1, 2);",
        "(a, b) == (x, y)",
        "// let (a, b) = (x, y);\n\"let (a, b) = (x, y);\"",
    ] {
        assert_eq!(joined_statements(&format!("fn f() {{ {text} }}")), [""; 0], "{text}");
    }
}
