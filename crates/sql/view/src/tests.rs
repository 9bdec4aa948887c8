mod result;
mod retain;
mod window;
