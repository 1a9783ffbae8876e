mod contact;
mod last_survivor;
mod pace;
mod roll_call;
mod rules;
mod silence;
