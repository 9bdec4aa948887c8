use std::io::{Read, Write};
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;

use super::*;

fn both() -> [&'static dyn Platform; 2] {
    [platform(), &Portable]
}

#[test]
fn allocating_keeps_the_content_and_never_shortens_a_file() {
    for calls in both() {
        let file = calls.anonymous_file().unwrap();
        file.write_all_at(b"kept", 0).unwrap();
        calls.allocate(&file, 200_000).unwrap();
        calls.allocate(&file, 10).unwrap();

        let mut start = [1; 5];
        file.read_exact_at(&mut start, 0).unwrap();
        assert_eq!(&start, b"kept\0");
        assert_eq!(file.metadata().unwrap().len(), 200_000);
        assert!(file.metadata().unwrap().blocks() * 512 >= 200_000);
    }
}

#[test]
fn a_range_of_a_file_is_sent_until_the_file_ends() {
    for calls in both() {
        let file = calls.anonymous_file().unwrap();
        file.write_all_at(b"0123456789", 0).unwrap();
        let (near, mut far) = UnixStream::pair().unwrap();

        let sent = [2, 8, 10].map(|at| calls.send_file(near.as_fd(), file.as_fd(), at, 3).unwrap());
        assert_eq!(sent, [3, 2, 0]);
        drop(near);
        assert_eq!(io::read_to_string(&mut far).unwrap(), "23489");
    }
}

#[test]
fn the_check_for_a_closed_socket_takes_no_input() {
    for calls in both() {
        let (mut near, mut far) = UnixStream::pair().unwrap();
        assert!(!calls.is_disconnected(near.as_raw_fd()));
        far.write_all(b"x").unwrap();
        assert!(!calls.is_disconnected(near.as_raw_fd()));

        drop(far);
        near.read_exact(&mut [0]).unwrap();
        assert!(calls.is_disconnected(near.as_raw_fd()));
    }
}
