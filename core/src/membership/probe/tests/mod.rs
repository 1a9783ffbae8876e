mod contact;
mod pace;
mod rules;
mod silence;
