mod fitness;
mod stories;
