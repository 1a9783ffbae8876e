mod reconnect;
mod rules;
mod seeds;
mod tries;
