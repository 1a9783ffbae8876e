//! What a program may rely on, one fact to a line. An addition that breaks no program leaves every
//! line as it is.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::paths::{Api, Item};
use crate::types::{Types, around};
use crate::{list, variant};

/// The traits that the compiler implements by itself, and that are promised.
const AUTO_TRAITS: [&str; 3] = ["Send", "Sync", "Unpin"];

pub fn of<'a>(api: &'a Api<'a>) -> BTreeSet<String> {
    let mut facts = Facts { api, lines: BTreeSet::new() };
    for (path, item) in &api.public {
        let name = api.name(*item);
        if name == *path {
            facts.item(path, *item);
        }
        // A module may be another one, if it has the same items.
        if !matches!(item.inner().0, "module" | "type_alias") {
            facts.add(format!("path {path} is {name}"));
        }
    }
    for item in api.items().filter(|item| item.inner().0 == "impl") {
        facts.implementation(item);
    }
    facts.lines
}

struct Facts<'a> {
    api: &'a Api<'a>,
    lines: BTreeSet<String>,
}

impl<'a> Facts<'a> {
    fn add(&mut self, line: String) {
        self.lines.insert(line);
    }

    fn item(&mut self, name: &str, item: Item<'a>) {
        let (types, (kind, it)) = (Types(self.api, item), item.inner());
        let generics = types.generics(&it["generics"]);
        match kind {
            "function" => {
                let has = |word| it["header"][format!("is_{word}")] == true;
                let words = Vec::from_iter(["async", "unsafe"].into_iter().filter(|it| has(*it)));
                let words = around(" (", &words.join(", "), ")");
                self.add(format!("fn {name}{}{generics}{words}", types.signature(&it["sig"])));
                if has("const") {
                    self.add(format!("const {name} is callable in constants"));
                }
            }
            "constant" | "static" | "assoc_const" => {
                self.add(format!("const {name} is of {}", types.text(&it["type"])));
            }
            "type_alias" | "assoc_type" => {
                let bounds = around(" with ", &types.join(&it["bounds"], " + "), "");
                let target = around(" = ", &types.text(&it["type"]), "");
                self.add(format!("type {name}{bounds}{target}{generics}"));
            }
            "struct" | "variant" => {
                self.add(format!("{kind} {name}{generics}"));
                self.fields(name, item);
            }
            "enum" => {
                self.add(format!("enum {name}{generics}"));
                let variants = self.members(name, item, &it["variants"]);
                if is_exhaustive(item) && it["has_stripped_variants"] == false {
                    self.add(format!("exhaustive {name} {{ {} }}", names(variants)));
                }
            }
            "trait" => {
                let bounds = around(" with ", &types.join(&it["bounds"], " + "), "");
                self.add(format!("trait {name}{bounds}{generics}"));
                if it["is_dyn_compatible"] == true {
                    self.add(format!("dyn {name}"));
                }
                let items = self.members(name, item, &it["items"]);
                self.add(format!(
                    "required {name} {{ {} }}",
                    names(items.into_iter().filter(is_required))
                ));
            }
            _ => self.add(format!("{kind} {name}")),
        }
    }

    fn members(&mut self, name: &str, parent: Item<'a>, ids: &'a Value) -> Vec<Item<'a>> {
        let members = Vec::from_iter(list(ids).iter().map(|id| parent.other(id)));
        members.iter().for_each(|it| self.item(&format!("{name}::{}", it.name()), *it));
        members
    }

    fn fields(&mut self, name: &str, item: Item<'a>) {
        let (shape, it) = variant(&item.inner().1["kind"]);
        let ids = list(if shape == "tuple" { it } else { &it["fields"] });
        let fields = ids.iter().filter(|id| !id.is_null()).map(|id| item.other(id));
        for field in fields.clone() {
            let text = Types(self.api, field).text(field.inner().1);
            self.add(format!("field {name}::{} is of {text}", field.name()));
        }
        // Such a type has literals and whole patterns, which a further field breaks.
        if is_exhaustive(item) && it["has_stripped_fields"] != true && !ids.contains(&Value::Null) {
            self.add(format!("exhaustive {name} {shape} {{ {} }}", names(fields)));
        }
    }

    fn implementation(&mut self, item: Item<'a>) {
        let (types, it) = (Types(self.api, item), item.inner().1);
        let sides = [&it["for"]["resolved_path"]["id"], &it["trait"]["id"]];
        let is_unnamed = sides.into_iter().any(|id| self.api.is_unnamed(item.other(id)));
        let is_stated = it["blanket_impl"].is_null() && it["is_negative"] == false;
        if is_unnamed || !is_stated {
            return;
        }
        let (target, generics) = (types.text(&it["for"]), types.generics(&it["generics"]));
        let members = list(&it["items"]).iter().map(|id| item.other(id));
        if it["trait"].is_null() {
            for member in members {
                self.item(&format!("{target}::{}", member.name()), member);
                if !generics.is_empty() {
                    self.add(format!("bounds {target}::{}{generics}", member.name()));
                }
            }
            return;
        }
        let name = types.path(&it["trait"]);
        if it["is_synthetic"] != true || AUTO_TRAITS.contains(&name.as_str()) {
            self.add(format!("impl {target} is {name}{generics}"));
        }
        for member in members.filter(|member| member.inner().0 == "assoc_type") {
            self.item(&format!("<{target} as {name}>::{}", member.name()), member);
        }
    }
}

fn is_exhaustive(item: Item<'_>) -> bool {
    !list(&item.json()["attrs"]).iter().any(|attribute| attribute == "non_exhaustive")
}

/// Whether an item of a trait has no default.
fn is_required(item: &Item<'_>) -> bool {
    match item.inner() {
        ("function", it) => it["has_body"] == false,
        ("assoc_const", it) => it["value"].is_null(),
        (_, it) => it["type"].is_null(),
    }
}

fn names<'a>(items: impl IntoIterator<Item = Item<'a>>) -> String {
    let names = BTreeSet::from_iter(items.into_iter().map(Item::name));
    Vec::from_iter(names).join(", ")
}
