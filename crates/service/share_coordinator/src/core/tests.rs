//! The pure half on its own: the window by random histories, members and sessions by short stories.

mod in_flight_records;
mod members;
mod sessions;
