mod rules;
mod seeds;
mod tries;
