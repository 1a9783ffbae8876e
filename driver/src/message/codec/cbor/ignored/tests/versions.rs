//! Random values of a new program's types, read by an old program.
//!
//! A [`Tree`] nests serde's shapes at random. Only its leaves, and the name of one branch, differ
//! between the two versions. A leaf knows which of its fields the old version lacks.

use chinwag_core::rng::Rng;

use super::*;

#[derive(Serialize, Deserialize)]
#[serde(bound = "V: Version")]
enum Tree<V: Version> {
    Leaf(V::Leaf),
    Set(HashSet<V::Leaf>),
    Keys(Vec<HashMap<V::Leaf, u8>>),
    List(Vec<Self>),
    Map(HashMap<String, Self>),
    Pair(Box<Self>, Box<Self>),
    Renamed(V::Renamed),
    Tagged(Box<Tagged<Self>>),
    Adjacent(Box<Adjacent<Self>>),
    Untagged(Box<Untagged<Self>>),
    Flattened {
        #[serde(flatten)]
        inner: Box<Inner<Self>>,
    },
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Tagged<T> {
    With { inner: T },
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "kind", content = "content")]
enum Adjacent<T> {
    With(T),
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged<T> {
    Number(u8),
    With { inner: T },
}

#[derive(Serialize, Deserialize)]
struct Inner<T> {
    inner: T,
}

trait Version {
    type Leaf: Serialize + DeserializeOwned + Eq + std::hash::Hash;
    type Renamed: Serialize + DeserializeOwned;
}

mod old {
    use super::*;

    pub(super) struct Program;

    impl Version for Program {
        type Leaf = Leaf;
        type Renamed = Renamed;
    }

    #[derive(Serialize, Deserialize)]
    pub(super) struct Renamed {
        #[serde(alias = "after")]
        before: Box<Tree<Program>>,
    }

    #[derive(PartialEq, Eq, Hash, Serialize, Deserialize)]
    #[serde(tag = "kind")]
    pub(super) enum Leaf {
        Clear,
        Pay {
            amount: u8,
        },
        Refund {
            amount: u8,
            #[serde(alias = "fee")]
            charge: u8,
        },
        Hold {
            amount: u8,
            fee: u8,
        },
        Lend {
            amount: u8,
            #[serde(default, skip_serializing_if = "is_zero")]
            fee: u8,
        },
        Close {
            amount: u8,
            #[serde(default)]
            fee: u8,
        },
        Options {},
        Loose {
            loose: Loose,
        },
        Aliases {
            #[serde(alias = "a")]
            one: u8,
            #[serde(alias = "b")]
            two: u8,
            #[serde(alias = "c")]
            three: u8,
            #[serde(alias = "d")]
            four: u8,
            #[serde(alias = "e")]
            five: u8,
            #[serde(alias = "f")]
            six: u8,
            #[serde(alias = "g")]
            seven: u8,
            #[serde(alias = "h")]
            eight: u8,
            #[serde(alias = "i")]
            nine: u8,
        },
    }

    #[derive(PartialEq, Eq, Hash, Serialize, Deserialize)]
    #[serde(untagged)]
    pub(super) enum Loose {
        Named {
            #[serde(alias = "title")]
            name: u8,
        },
        Anything {},
    }

    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
    fn is_zero(number: &u8) -> bool {
        *number == 0
    }
}

struct Program;

impl Version for Program {
    type Leaf = Leaf;
    type Renamed = Renamed;
}

#[derive(Serialize, Deserialize)]
struct Renamed {
    after: Box<Tree<Program>>,
}

#[derive(PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Leaf {
    /// It was a unit variant.
    Clear {
        prefix: Option<String>,
    },
    /// The field `fee` is new here. The next three variants had it, and the fourth has lost it.
    Pay {
        amount: u8,
        #[serde(default)]
        fee: u8,
    },
    Refund {
        amount: u8,
        fee: u8,
    },
    Hold {
        amount: u8,
        fee: u8,
    },
    Lend {
        amount: u8,
        fee: u8,
    },
    Close {
        amount: u8,
    },
    Options {
        flag: Option<bool>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        count: Option<u8>,
        #[serde(default)]
        list: Vec<u8>,
    },
    Loose {
        loose: Loose,
    },
    /// Nine renamed fields, and a new one.
    Aliases {
        #[serde(flatten)]
        fields: BTreeMap<String, u8>,
    },
}

#[derive(PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Loose {
    title: u8,
}

/// The source of one random tree, and the record of its fields that the old program lacks.
struct Dice {
    rng: Rng,
    /// Whether new fields get other values than their defaults.
    uses_new_fields: bool,
    counts: BTreeMap<String, usize>,
    needed: BTreeSet<&'static str>,
}

impl Dice {
    fn tree(&mut self, depth: u32) -> Tree<Program> {
        let Some(depth) = depth.checked_sub(1) else { return Tree::Leaf(self.recorded_leaf()) };
        let len = self.rng.below(4);

        match self.rng.below(12) {
            0 => Tree::Set(self.set(len * 20)),
            1 => {
                let map = self.set(len).into_iter().map(|leaf| (leaf, 1)).collect();
                Tree::Keys(vec![map])
            }
            2 => Tree::List((0..len).map(|_| self.tree(depth)).collect()),
            3 => Tree::List((0..len * 50).map(|_| self.tree(0)).collect()),
            4 => Tree::Map((0..len).map(|key| (key.to_string(), self.tree(depth))).collect()),
            5 => Tree::Pair(self.tree(depth).into(), self.tree(depth).into()),
            6 => Tree::Renamed(Renamed { after: self.tree(depth).into() }),
            7 => Tree::Tagged(Tagged::With { inner: self.tree(depth) }.into()),
            8 => Tree::Adjacent(Adjacent::With(self.tree(depth)).into()),
            9 => Tree::Untagged(Untagged::With { inner: self.tree(depth) }.into()),
            10 => Tree::Flattened { inner: Inner { inner: self.tree(depth) }.into() },
            _ => self.tree(0),
        }
    }

    fn set(&mut self, len_max: u32) -> HashSet<Leaf> {
        let set = HashSet::from_iter((0..len_max).map(|_| self.leaf()));
        #[expect(clippy::iter_over_hash_type, reason = "the record has no order")]
        for leaf in &set {
            self.record(leaf);
        }
        set
    }

    fn recorded_leaf(&mut self) -> Leaf {
        let leaf = self.leaf();
        self.record(&leaf);
        leaf
    }

    fn leaf(&mut self) -> Leaf {
        let amount = u8::from(self.rng.below(2) == 0);
        let fee = u8::from(self.rng.below(2) == 0);
        let is_used = self.uses_new_fields && self.rng.below(4) == 0;

        match self.rng.below(9) {
            0 => Leaf::Clear { prefix: is_used.then(String::new) },
            1 => Leaf::Pay { amount, fee: is_used.into() },
            2 => Leaf::Refund { amount, fee },
            3 => Leaf::Hold { amount, fee },
            4 => Leaf::Lend { amount, fee },
            5 => Leaf::Close { amount },
            6 => {
                let flag = (is_used && fee == 0).then_some(false);
                let count = (is_used && fee == 1).then_some(0);
                Leaf::Options { flag, count, list: Vec::new() }
            }
            7 => Leaf::Loose { loose: Loose { title: amount } },
            _ => {
                let names = ('a'..='i').chain(is_used.then_some('z'));
                Leaf::Aliases { fields: names.map(|name| (name.into(), amount)).collect() }
            }
        }
    }

    fn record(&mut self, leaf: &Leaf) {
        let mut add = |name: &'static str, is_needed| {
            *self.counts.entry(name.into()).or_default() += 1;
            if is_needed {
                self.needed.insert(name);
            }
        };

        match leaf {
            Leaf::Clear { prefix: Some(_) } => add("prefix", true),
            Leaf::Pay { fee, .. } => add("fee", *fee != 0),
            Leaf::Aliases { fields } if fields.contains_key("z") => add("z", true),
            Leaf::Options { flag, count, .. } => {
                add("list", false);
                flag.inspect(|_| add("flag", true));
                count.inspect(|_| add("count", true));
            }
            _ => {}
        }
    }
}

/// A tree, behind a value that can force the exact form.
type Sent<V> = (Option<Option<u8>>, Tree<V>);

#[test]
#[ignore = "slow"]
fn exactly_the_new_fields_are_found_and_judged() {
    let mut outcomes = BTreeSet::new();
    for seed in 0..400 {
        let mut dice = Dice {
            rng: Rng::new(seed),
            uses_new_fields: seed % 2 == 0,
            counts: BTreeMap::new(),
            needed: BTreeSet::new(),
        };
        let tree = dice.tree(4);

        let form = (seed % 3 == 0).then_some(None::<u8>);
        let sent = CborCodec::encode(&(form, tree)).expect("it encodes");
        assert!(find::<Sent<Program>>(&sent).is_none(), "seed {seed}, in the same program");

        let ignored = find::<Sent<old::Program>>(&sent);
        let offsets = ignored.iter().flat_map(|ignored| &ignored.offsets);
        let counts = BTreeMap::from_iter(offsets.map(|(name, all)| (name.clone(), all.len())));
        assert_eq!(counts, dice.counts, "seed {seed}");

        let needed = ignored.as_ref().and_then(|it| it.needed_by::<Sent<Program>>(&sent));
        assert_eq!(needed, dice.needed.first().copied(), "seed {seed}");
        outcomes.insert((ignored.is_some(), needed.is_some()));
    }
    assert_eq!(outcomes, [(false, false), (true, false), (true, true)].into());
}
