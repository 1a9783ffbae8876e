mod addresses;
mod attacks;
mod identity;
mod rules;
mod unsigned;
