//! [`Types`]: rustdoc's types, bounds and generics as text, without the names of arguments.

use serde_json::Value;

use crate::paths::{Api, Item};
use crate::{list, string, variant};

/// Writes the types that stand in the description of one item.
pub struct Types<'a>(pub &'a Api<'a>, pub Item<'a>);

impl<'a> Types<'a> {
    /// Returns a type, a bound or a generic argument.
    pub fn text(&self, value: &'a Value) -> String {
        let (kind, it) = variant(value);
        let word = |field: &str, word| if it[field] == true { word } else { "" };
        match kind {
            "generic" | "primitive" | "lifetime" | "outlives" | "param" => string(it).to_owned(),
            "resolved_path" => self.path(it),
            "type" | "equality" => self.text(it),
            "tuple" => format!("({})", self.join(it, ", ")),
            "slice" => format!("[{}]", self.text(it)),
            "array" => format!("[{}; {}]", self.text(&it["type"]), string(&it["len"])),
            "borrowed_ref" | "raw_pointer" => {
                let sign = if kind == "raw_pointer" { '*' } else { '&' };
                let lifetime = around("", string(&it["lifetime"]), " ");
                format!("{sign}{lifetime}{}{}", word("is_mutable", "mut "), self.text(&it["type"]))
            }
            "impl_trait" => format!("impl {}", self.join(it, " + ")),
            "dyn_trait" => {
                let traits = list(&it["traits"]).iter().map(|it| self.path(&it["trait"]));
                let lifetime = around(" + ", string(&it["lifetime"]), "");
                format!("dyn {}{lifetime}", Vec::from_iter(traits).join(" + "))
            }
            "function_pointer" => format!("fn{}", self.signature(&it["sig"])),
            "qualified_path" => format!("{}::{}", self.text(&it["self_type"]), string(&it["name"])),
            "trait_bound" => {
                let maybe = if it["modifier"] == "maybe" { "?" } else { "" };
                format!("{maybe}{}", self.path(&it["trait"]))
            }
            "constraint" => self.join(it, " + "),
            "use" => format!("use<{}>", self.join(it, ", ")),
            "const" | "constant" => string(&it["expr"]).to_owned(),
            _ => kind.to_owned(),
        }
    }

    pub fn join(&self, values: &'a Value, separator: &str) -> String {
        Vec::from_iter(list(values).iter().map(|it| self.text(it))).join(separator)
    }

    /// Returns a named type or trait with its arguments.
    pub fn path(&self, path: &'a Value) -> String {
        let name = self.0.name(self.1.other(&path["id"]));
        let (kind, it) = variant(&path["args"]);
        if kind == "parenthesized" {
            let output = around(" -> ", &self.text(&it["output"]), "");
            return format!("{name}({}){output}", self.join(&it["inputs"], ", "));
        }
        let args = list(&it["args"]).iter().map(|arg| self.text(arg));
        let bound =
            |it: &'a Value| format!("{} = {}", string(&it["name"]), self.text(&it["binding"]));
        let all = Vec::from_iter(args.chain(list(&it["constraints"]).iter().map(bound)));
        name + &around("<", &all.join(", "), ">")
    }

    pub fn signature(&self, signature: &'a Value) -> String {
        let inputs = list(&signature["inputs"]).iter().map(|input| self.text(&input[1]));
        let output = around(" -> ", &self.text(&signature["output"]), "");
        format!("({}){output}", Vec::from_iter(inputs).join(", "))
    }

    /// Returns the parameters and their bounds. A parameter with a default may be added.
    pub fn generics(&self, generics: &'a Value) -> String {
        let mut parts = Vec::new();
        for param in list(&generics["params"]) {
            let it = variant(&param["kind"]).1;
            if it["is_synthetic"] != true && it["default"].is_null() {
                let bounds = around(": ", &self.join(&it["bounds"], " + "), "");
                parts.push(format!("{}{bounds}", string(&param["name"])));
            }
        }
        let params = parts.len();
        for it in list(&generics["where_predicates"]).iter().map(|it| variant(it).1) {
            parts.push(format!("{}: {}", self.text(&it["type"]), self.join(&it["bounds"], " + ")));
        }
        // The order of a `where` clause means nothing; for auto traits it follows private fields.
        parts[params..].sort();
        around(" where ", &parts.join(", "), "")
    }
}

/// Returns `text` between `before` and `after`, or nothing if it is empty.
pub fn around(before: &str, text: &str, after: &str) -> String {
    if text.is_empty() { String::new() } else { format!("{before}{text}{after}") }
}
