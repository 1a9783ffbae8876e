//! The journal alone, under a small map.

mod crashes;
mod damage;
mod disk;
mod map;
mod real;
