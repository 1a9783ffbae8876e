mod addresses;
mod attacks;
mod checks;
mod identity;
mod rules;
mod unsigned;
