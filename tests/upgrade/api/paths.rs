//! [`Api`]: the paths by which users reach each item, through re-exports and across crates.
//!
//! Facts name an item by one public path, so that it may move between private modules, and may be
//! renamed if its old name stays as an alias.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::{list, string, variant};

/// An id in the rustdoc JSON of one crate.
#[derive(Clone, Copy)]
pub struct Item<'a> {
    pub krate: &'a Value,
    pub id: &'a Value,
}

impl<'a> Item<'a> {
    /// Returns the item that `id` means in the same crate.
    pub fn other(self, id: &'a Value) -> Self {
        Self { id, ..self }
    }

    /// Returns its description, which is `null` if another crate defines it.
    pub fn json(self) -> &'a Value {
        &self.krate["index"][self.id.to_string()]
    }

    pub fn name(self) -> &'a str {
        string(&self.json()["name"])
    }

    /// Returns its kind, and what is particular to that kind.
    pub fn inner(self) -> (&'a str, &'a Value) {
        variant(&self.json()["inner"])
    }

    /// Returns its kind and the path of its definition, which all crates state alike.
    fn definition(self) -> Definition<'a> {
        let summary = &self.krate["paths"][self.id.to_string()];
        (string(&summary["kind"]), list(&summary["path"]).iter().map(string).collect())
    }
}

type Definition<'a> = (&'a str, Vec<&'a str>);

pub struct Api<'a> {
    crates: &'a [Value],
    /// Each public path, and the item there.
    pub public: Vec<(String, Item<'a>)>,
    defined: BTreeMap<Definition<'a>, Item<'a>>,
    names: BTreeMap<Definition<'a>, String>,
}

impl<'a> Api<'a> {
    /// Finds all public paths. An item keeps the name that it has in `released`, if that path
    /// still leads to it.
    pub fn new(crates: &'a [Value], released: Option<&Api<'_>>) -> Self {
        let (public, defined, names) = Default::default();
        let mut api = Self { crates, public, defined, names };
        api.defined = api.items().map(|item| (item.definition(), item)).collect();
        api.defined.retain(|(_, path), _| !path.is_empty());
        for krate in crates {
            let root = Item { krate, id: &krate["root"] };
            api.walk(root.name(), root);
        }

        let kept: BTreeSet<&String> = released.iter().flat_map(|it| it.names.values()).collect();
        let mut public = api.public.clone();
        // The best name comes last: an old one, then one in the item's own crate, then a short one.
        public.sort_by_cached_key(|(path, item)| {
            let is_at_home = path.split("::").next() == item.definition().1.first().copied();
            (kept.contains(path), is_at_home, usize::MAX - path.len(), path.clone())
        });
        api.names = public.into_iter().map(|(path, item)| (item.definition(), path)).collect();
        api.names.retain(|definition, _| api.defined.contains_key(definition));
        api
    }

    /// Returns all items that the crates define.
    pub fn items(&self) -> impl Iterator<Item = Item<'a>> + use<'a> {
        self.crates.iter().flat_map(|krate| {
            let index = krate["index"].as_object().into_iter().flat_map(|index| index.values());
            index.filter(|it| it["crate_id"] == 0).map(move |it| Item { krate, id: &it["id"] })
        })
    }

    /// Whether the crates define this item, and no public path leads to it.
    pub fn is_unnamed(&self, item: Item<'a>) -> bool {
        let definition = item.definition();
        self.defined.contains_key(&definition) && !self.names.contains_key(&definition)
    }

    /// Returns the name of an item in facts. Without a public path here, that is its crate and its
    /// own name.
    pub fn name(&self, item: Item<'a>) -> String {
        let definition = item.definition();
        self.names.get(&definition).cloned().unwrap_or_else(|| match definition.1[..] {
            ["core" | "alloc" | "std", .., name] | [name] => name.to_owned(),
            [krate, .., name] => format!("{krate}::{name}"),
            [] => "_".to_owned(),
        })
    }

    fn walk(&mut self, path: &str, module: Item<'a>) {
        for (name, item) in self.members(module) {
            let path = format!("{path}::{name}");
            match item.inner() {
                ("module", _) => self.walk(&path, item),
                // An alias that only renames a type is a path of that type too.
                ("type_alias", alias) => {
                    let target = &alias["type"]["resolved_path"];
                    let args = list(&target["args"]["angle_bracketed"]["args"]);
                    let is_renaming = args.iter().all(|arg| arg["type"]["generic"].is_string());
                    if target.is_object() && is_renaming {
                        self.public.push((path.clone(), self.resolve(item.other(&target["id"]))));
                    }
                }
                _ => {}
            }
            self.public.push((path, item));
        }
    }

    /// Returns what a module defines and re-exports.
    fn members(&self, module: Item<'a>) -> Vec<(&'a str, Item<'a>)> {
        let (mut named, mut globbed) = (Vec::new(), Vec::new());
        for item in list(&module.inner().1["items"]).iter().map(|id| module.other(id)) {
            match item.inner() {
                _ if item.json()["visibility"] != "public" => {}
                ("use", import) => {
                    let target = self.resolve(item.other(&import["id"]));
                    if import["is_glob"] == true {
                        globbed.extend(self.members(target));
                    } else {
                        named.push((string(&import["name"]), target));
                    }
                }
                _ => named.push((item.name(), item)),
            }
        }
        globbed.retain(|(name, _)| named.iter().all(|(shadowing, _)| shadowing != name));
        named.extend(globbed);
        named
    }

    /// Returns the item in the crate that defines it, if that is one of the documented crates.
    fn resolve(&self, item: Item<'a>) -> Item<'a> {
        let elsewhere = self.defined.get(&item.definition()).filter(|_| item.json().is_null());
        elsewhere.copied().unwrap_or(item)
    }
}
