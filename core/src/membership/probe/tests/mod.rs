mod contact;
mod pace;
mod roll_call;
mod rules;
mod silence;
