mod json;
mod result;
mod retain;
mod window;
