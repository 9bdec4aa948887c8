//! Tests of the pure core: random histories for the window, short scenarios for members and sessions.

mod in_flight_records;
mod members;
mod sessions;
