mod change_history;
mod result;
mod retain;
