mod farewell;
mod leaving;
mod rules;
