mod rules;
mod tables;
