//! Expressions that read plainly: the libraries have no closure argument named `it`, no
//! `.filter(|_| ..)`, no `&&` inside `||` without brackets, and no `return` of an assignment. Their
//! tests may have all four.
//!
//! The arguments of macros are checked as far as they parse as expressions. Examples in comments
//! are not checked.

use std::path::{Path, PathBuf};

use proc_macro2::{Span, TokenStream, TokenTree};
use syn::parse::discouraged::Speculative;
use syn::parse::{ParseStream, Parser};
use syn::visit::{self, Visit};
use syn::{Attribute, BinOp, Expr, Meta, Pat};

use crate::{assert_none, library_sources, read, root};

const NAME_THE_ARGUMENT: &str = "name the closure's argument with a noun, instead of `it`";
const WRITE_AN_IF: &str = "write an `if`, instead of `.filter(|_| ..)`";
const ADD_BRACKETS: &str = "name the parts, or write `a || (b && c)`, instead of `a || b && c`";
const ASSIGN_FIRST: &str = "assign in one statement, and `return` in the next";

/// The result of reading one file.
#[derive(Default)]
struct Findings {
    /// The line of each refused expression, and the advice for it.
    refused: Vec<(usize, &'static str)>,
    /// The names of the modules under `#[cfg(test)]`, whose code may be in other files.
    test_modules: Vec<String>,
}

impl Findings {
    fn of(text: &str) -> syn::Result<Self> {
        let mut findings = Self::default();
        findings.visit_file(&syn::parse_file(text)?);
        findings.refused.sort();
        Ok(findings)
    }

    fn refuse(&mut self, span: Span, advice: &'static str) {
        self.refused.push((span.start().line, advice));
    }

    /// Visits the expressions among a macro's arguments. Each macro has its own grammar, so this
    /// skips every token at which no expression begins.
    fn visit_arguments(&mut self, arguments: TokenStream) {
        let visit_each = |input: ParseStream<'_>| {
            while !input.is_empty() {
                let attempt = input.fork();
                if let Ok(expression) = attempt.parse::<Expr>() {
                    self.visit_expr(&expression);
                    input.advance_to(&attempt);
                } else if let TokenTree::Group(group) = input.parse::<TokenTree>()? {
                    self.visit_arguments(group.stream());
                }
            }
            Ok(())
        };

        // syn reports left-over tokens, such as the `b` of `x[a b]`, only after the whole visit.
        _ = visit_each.parse2(arguments);
    }
}

impl Visit<'_> for Findings {
    fn visit_expr_closure(&mut self, closure: &syn::ExprClosure) {
        let mut arguments = Bindings::default();
        for pattern in &closure.inputs {
            arguments.visit_pat(pattern);
        }
        for name in arguments.0.iter().filter(|name| *name == "it") {
            self.refuse(name.span(), NAME_THE_ARGUMENT);
        }

        visit::visit_expr_closure(self, closure);
    }

    fn visit_expr_method_call(&mut self, call: &syn::ExprMethodCall) {
        if call.method == "filter"
            && let Some(Expr::Closure(predicate)) = call.args.first()
            && predicate.inputs.first().is_some_and(is_wildcard)
        {
            self.refuse(call.method.span(), WRITE_AN_IF);
        }
        visit::visit_expr_method_call(self, call);
    }

    fn visit_expr_binary(&mut self, binary: &syn::ExprBinary) {
        // Brackets are a node of their own, so a direct operand has none.
        if let BinOp::Or(operator) = &binary.op
            && (is_conjunction(&binary.left) || is_conjunction(&binary.right))
        {
            self.refuse(operator.spans[0], ADD_BRACKETS);
        }
        visit::visit_expr_binary(self, binary);
    }

    fn visit_expr_return(&mut self, exit: &syn::ExprReturn) {
        if exit.expr.as_deref().is_some_and(is_assignment) {
            self.refuse(exit.return_token.span, ASSIGN_FIRST);
        }
        visit::visit_expr_return(self, exit);
    }

    fn visit_macro(&mut self, call: &syn::Macro) {
        self.visit_arguments(call.tokens.clone());
    }

    fn visit_item_mod(&mut self, module: &syn::ItemMod) {
        if is_test_code(&module.attrs) {
            self.test_modules.push(module.ident.to_string());
        } else {
            visit::visit_item_mod(self, module);
        }
    }

    fn visit_item_impl(&mut self, block: &syn::ItemImpl) {
        if !is_test_code(&block.attrs) {
            visit::visit_item_impl(self, block);
        }
    }

    fn visit_item_fn(&mut self, function: &syn::ItemFn) {
        if !is_test_code(&function.attrs) {
            visit::visit_item_fn(self, function);
        }
    }

    fn visit_impl_item_fn(&mut self, method: &syn::ImplItemFn) {
        if !is_test_code(&method.attrs) {
            visit::visit_impl_item_fn(self, method);
        }
    }
}

/// The names that patterns bind, at any depth.
#[derive(Default)]
struct Bindings(Vec<syn::Ident>);

impl Visit<'_> for Bindings {
    fn visit_pat_ident(&mut self, binding: &syn::PatIdent) {
        self.0.push(binding.ident.clone());
        visit::visit_pat_ident(self, binding);
    }
}

/// Returns whether `pattern` is `_`, also behind a `&` or with a type.
fn is_wildcard(pattern: &Pat) -> bool {
    match pattern {
        Pat::Wild(_) => true,
        Pat::Reference(reference) => is_wildcard(&reference.pat),
        Pat::Type(typed) => is_wildcard(&typed.pat),
        _ => false,
    }
}

fn is_conjunction(expression: &Expr) -> bool {
    matches!(expression, Expr::Binary(binary) if matches!(binary.op, BinOp::And(_)))
}

fn is_assignment(expression: &Expr) -> bool {
    match expression {
        Expr::Assign(_) => true,
        Expr::Paren(inner) => is_assignment(&inner.expr),
        Expr::Binary(binary) => matches!(
            binary.op,
            BinOp::AddAssign(_)
                | BinOp::SubAssign(_)
                | BinOp::MulAssign(_)
                | BinOp::DivAssign(_)
                | BinOp::RemAssign(_)
                | BinOp::BitXorAssign(_)
                | BinOp::BitAndAssign(_)
                | BinOp::BitOrAssign(_)
                | BinOp::ShlAssign(_)
                | BinOp::ShrAssign(_)
        ),
        _ => false,
    }
}

/// Returns whether an item with these attributes is compiled only for tests.
fn is_test_code(attributes: &[Attribute]) -> bool {
    attributes.iter().any(|attribute| match &attribute.meta {
        Meta::Path(path) => path.is_ident("test"),
        Meta::List(list) if list.path.is_ident("cfg") => {
            let condition = list.tokens.to_string().replace(' ', "");
            condition == "test" || condition.starts_with("all(test,")
        }
        _ => false,
    })
}

/// Returns the path of the module in `file`, which is also the folder of its submodules.
fn module_path(file: &Path) -> PathBuf {
    let is_folder_root = ["lib.rs", "main.rs", "mod.rs"].iter().any(|name| file.ends_with(name));
    if is_folder_root { file.with_file_name("") } else { file.with_extension("") }
}

/// Returns a complaint for each refused expression in `files`, which are paths with their texts.
fn complaints(files: &[(PathBuf, String)]) -> Vec<String> {
    let mut refused = Vec::new();
    let mut test_modules = Vec::new();
    for (file, text) in files {
        let findings =
            Findings::of(text).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
        test_modules.extend(findings.test_modules.iter().map(|name| module_path(file).join(name)));
        refused.extend(findings.refused.into_iter().map(|(line, advice)| (file, line, advice)));
    }

    refused
        .retain(|(file, ..)| !test_modules.iter().any(|test| module_path(file).starts_with(test)));
    refused
        .iter()
        .map(|(file, line, advice)| format!("{}:{line}: {advice}", file.display()))
        .collect()
}

#[test]
fn the_expressions_of_the_libraries_read_plainly() {
    let mut files = Vec::new();
    for name in library_sources() {
        // Parsing takes seconds, so the files that are plainly tests are left out beforehand.
        if !module_path(&name).iter().any(|part| part == "tests") {
            let text = read(&root().join(&name));
            files.push((name, text));
        }
    }
    assert_none(&complaints(&files));
}

/// Returns the advice for each refused expression in `body`, the body of a function.
fn advice_for(body: &str) -> Vec<&'static str> {
    let findings = Findings::of(&format!("fn f() {{ {body} }}"));
    let findings = findings.unwrap_or_else(|error| panic!("{error}: {body}"));
    findings.refused.into_iter().map(|(_, advice)| advice).collect()
}

#[test]
fn a_refused_expression_is_found_in_every_form() {
    for (body, advice) in [
        ("x.map(|it| it.id)", NAME_THE_ARGUMENT),
        ("x.map(async move |mut it: Peer| it.id)", NAME_THE_ARGUMENT),
        ("x.fold(0, |sum, it| sum + it)", NAME_THE_ARGUMENT),
        ("x.map(|&it| it)", NAME_THE_ARGUMENT),
        ("x.map(|(_, &(it, _))| it)", NAME_THE_ARGUMENT),
        ("x.map(|Peer { id: it, .. }| it)", NAME_THE_ARGUMENT),
        ("x.map(|peer| peer.ids.map(|it| it))", NAME_THE_ARGUMENT),
        ("format!(\"{ids:?}\", ids = x.map(|it| it.id))", NAME_THE_ARGUMENT),
        ("vec![x.map(|it| it.id); 3]", NAME_THE_ARGUMENT),
        ("debug!(target: LOG, id = %x.map(|it| it.id), \"text\");", NAME_THE_ARGUMENT),
        ("macro_rules! m { ($x:expr) => { $x.map(|it| it.id) }; }", NAME_THE_ARGUMENT),
        ("m!(x[a b], y.map(|it| it.id))", NAME_THE_ARGUMENT),
        ("x.filter(|_| is_open)", WRITE_AN_IF),
        ("x.filter(move |&_| is_open).map(f)", WRITE_AN_IF),
        ("x.filter(|_: &Peer| is_open)", WRITE_AN_IF),
        ("assert_eq!(x.filter(|_| is_open), None);", WRITE_AN_IF),
        ("return count += 1;", ASSIGN_FIRST),
        ("if c { return self.state = Done; }", ASSIGN_FIRST),
        ("match x { None => return (flags |= 1), _ => {} }", ASSIGN_FIRST),
        ("a || b && c", ADD_BRACKETS),
        ("a && b || c", ADD_BRACKETS),
        ("a && b || c && d", ADD_BRACKETS),
        ("a || b && !c || d", ADD_BRACKETS),
        ("a && (b || c && d)", ADD_BRACKETS),
        ("match x { Some(a) if a || b && c => {} _ => {} }", ADD_BRACKETS),
        ("assert!(a || b && c, \"text\");", ADD_BRACKETS),
        ("assert!(matches!(x, Some(a) | Ok(a) if a || b && c));", ADD_BRACKETS),
        ("#[cfg(any(test, feature = \"sim\"))] fn g() { a || b && c }", ADD_BRACKETS),
        ("#[cfg(not(test))] fn g() { a || b && c }", ADD_BRACKETS),
    ] {
        assert_eq!(advice_for(body), [advice], "{body}");
    }
}

#[test]
fn plain_expressions_and_tests_are_allowed() {
    for body in [
        "x.map(|item| item.id)",
        "x.map(|Peer { it: id }| id)",
        "x.map(|_| 0)",
        "x.filter(|peer| peer.is_open)",
        "x.filter(|(_, peer)| peer.is_open)",
        "return count + 1;",
        "return count <= 1;",
        "a || (b && c)",
        "(a || b) && c",
        "a && b && c",
        "a || f(b && c)",
        "a && x.unwrap_or_else(|| b && c)",
        "a || x == &&y",
        "assert!((a && b) || c, \"|it| a || b && c\");",
        "// x.filter(|_| a || b && c)\n",
        "#[test] fn g() { x.map(|it| it) }",
        "#[cfg(test)] mod tests { fn g() { x.map(|it| it) } }",
        "#[cfg(all(test, unix))] impl T { fn g() { x.map(|it| it) } }",
        "impl T { #[cfg(test)] fn g() { x.map(|it| it) } }",
    ] {
        assert_eq!(advice_for(body), [""; 0], "{body}");
    }
}

#[test]
fn a_complaint_has_its_file_and_line_and_spares_the_files_of_test_modules() {
    let refused = "fn f() {\n    assert!(\n        a || b && c\n    );\n}";
    let files = [
        ("src/lib.rs", "mod peer; #[cfg(test)] mod golden;"),
        ("src/golden.rs", refused),
        ("src/peer.rs", "mod golden; #[cfg(test)] mod fake;"),
        ("src/peer/fake/clock.rs", refused),
        ("src/peer/fake/mod.rs", refused),
        ("src/peer/golden.rs", refused),
    ];
    let files = files.map(|(file, text)| (PathBuf::from(file), text.to_owned()));
    assert_eq!(complaints(&files), [format!("src/peer/golden.rs:3: {ADD_BRACKETS}")]);
}
