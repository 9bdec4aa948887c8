use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use daybook_listen::Stream;
use daybook_record::{BatchBuilder, Compression, verify};
use daybook_segment::{FileSlice, PartitionStore, Roll, StampedBatch};
use daybook_types::{Offset, PartitionId, TimestampMs};
use daybook_world::{Disk, DiskFile, RealDisk};
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};

use super::{transmit, write_copy};
use crate::answer::AnswerPiece;

/// Larger than any socket's buffer, so that writes are partial.
const LARGE: usize = 24 * 1024 * 1024;

async fn connected() -> (Stream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let address = listener.local_addr().expect("it is bound");
    let (ours, theirs) = tokio::join!(TcpStream::connect(address), listener.accept());
    (Stream::Plain(ours.expect("it accepts")), theirs.expect("it connects").0)
}

fn pattern(bytes: usize, seed: u8) -> Vec<u8> {
    (0..bytes).map(|at| (at as u8).wrapping_mul(31).wrapping_add((at >> 9) as u8) ^ seed).collect()
}

/// A segment with two batches of `value`, and the slice of the second.
fn segment_of(value: &[u8]) -> (tempfile::TempDir, Arc<dyn DiskFile>, Box<FileSlice>) {
    let dir = tempfile::tempdir().unwrap();
    let disk = Arc::new(RealDisk::open(dir.path()).unwrap());
    let store = PartitionStore::open(disk.clone(), Path::new("")).unwrap();
    let files = store.get_or_create(PartitionId::default());

    let batches = [0, 1].map(|offset| {
        let mut builder = BatchBuilder::new(Compression::None).base_offset(Offset(offset));
        builder.push(TimestampMs(0), None, Some(value), &[]);
        let bytes = builder.build().unwrap();
        StampedBatch { head: *bytes.first_chunk().unwrap(), header: verify(&bytes).unwrap(), bytes }
    });
    files.append(&batches, Roll { segment_bytes: u64::MAX, segment_ms: i64::MAX, index_interval_bytes: 1 }).unwrap();
    files.publish();

    let file = disk.open(&store.paths(files.id(), &files.segments()[0])[0]).unwrap();
    (dir, file, files.read(Offset(1), 1).unwrap().unwrap().into())
}

#[tokio::test]
async fn memory_and_files_arrive_in_their_order() {
    let (_dir, _, slice) = segment_of(&pattern(LARGE, 0));
    let content = slice.to_bytes().unwrap();
    let head = Bytes::from(pattern(100, 1));
    let large = Bytes::from(pattern(LARGE, 2));
    let mut pieces = vec![
        AnswerPiece::Memory(head.clone()),
        AnswerPiece::Memory(Bytes::new()),
        AnswerPiece::File(slice.clone()),
        AnswerPiece::Memory(large.clone()),
    ];
    let mut expected = [&content[..], &head[..], &content[..], &large[..]].concat();
    // More parts than one vectored write takes.
    for at in 0..1000u32 {
        pieces.push(AnswerPiece::Memory(Bytes::copy_from_slice(&at.to_be_bytes())));
        expected.extend_from_slice(&at.to_be_bytes());
    }
    let (mut ours, mut theirs) = connected().await;
    let receive = async {
        let mut received = Vec::new();
        theirs.read_to_end(&mut received).await.expect("it can be read");
        received
    };
    let send = async {
        write_copy(&mut ours, &slice, Duration::from_secs(60)).await.expect("it can be copied");
        transmit(&mut ours, &pieces, Duration::from_secs(60)).await.expect("it can be written");
        drop(ours);
    };
    let (received, ()) = tokio::join!(receive, send);
    assert!(received == expected, "{} bytes of {}", received.len(), expected.len());
}

#[tokio::test]
async fn a_damaged_copy_and_a_file_that_is_too_short_are_errors() {
    let (_dir, file, slice) = segment_of(b"short");
    let (mut ours, _theirs) = connected().await;
    let last = file.len().unwrap() - 1;

    file.write_all_at(&[std::io::IoSlice::new(b"x")], last).unwrap();
    write_copy(&mut ours, &slice, Duration::from_secs(60)).await.expect_err("a byte is wrong");

    file.set_len(last).unwrap();
    let failed = transmit(&mut ours, &[AnswerPiece::File(slice)], Duration::from_secs(60)).await;
    assert_eq!(failed.expect_err("a byte is missing").kind(), std::io::ErrorKind::UnexpectedEof);
}

#[tokio::test]
async fn a_peer_that_takes_nothing_is_given_up() {
    let (mut ours, _theirs) = connected().await;
    let piece = AnswerPiece::Memory(Bytes::from(vec![0; LARGE]));
    let failed = transmit(&mut ours, &[piece], Duration::from_millis(20)).await.expect_err("the peer is idle");
    assert_eq!(failed.kind(), std::io::ErrorKind::TimedOut);
}
