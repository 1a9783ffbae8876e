mod bursts;
mod news;
mod rules;
mod ticks;
