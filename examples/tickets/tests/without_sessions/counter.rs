include!("../../src/counter.rs");
