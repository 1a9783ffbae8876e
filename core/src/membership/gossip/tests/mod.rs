mod bursts;
mod news;
mod rules;
