mod deaths;
mod rules;
mod tables;
