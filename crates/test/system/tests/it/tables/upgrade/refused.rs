//! The data of versions 0.1 and 0.2 is refused with instructions, and stays unchanged.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use daybook_test_harness::{Launch, REFUSED_FIXTURES, StartError, binary, unpack_fixture};

const GUIDE: &str = "docs/guides/move-old-data.md";

#[test]
fn an_old_directory_and_an_old_backup_are_refused_and_stay_unchanged() {
    for program in REFUSED_FIXTURES {
        let root = tempfile::tempdir().unwrap();
        unpack_fixture(program, root.path());
        let before = contents(root.path());

        // The node was killed, so its lock file has a process id, which locking would overwrite.
        match Launch::on(&root.path().join("no-checkpoint")).start() {
            Err(StartError::Ended(exit)) => assert!(exit.stderr.contains(GUIDE), "{exit:?}"),
            other => panic!("the directory of {program} was not refused: {other:?}"),
        }

        for command in ["log dump --data no-checkpoint", "restore backup --data restored"] {
            let output = Command::new(binary()).args(command.split(' ')).current_dir(&root).output().unwrap();
            let message = String::from_utf8_lossy(&output.stderr);
            assert!(!output.status.success() && message.contains(GUIDE), "{command}: {message}");
        }

        assert!(contents(root.path()) == before, "the data of {program} was changed");
    }
}

/// Each file below `path` with its bytes, and each directory.
fn contents(path: &Path) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
    let mut found = BTreeMap::from([(path.to_owned(), path.is_file().then(|| fs::read(path).unwrap()))]);
    if path.is_dir() {
        found.extend(fs::read_dir(path).unwrap().flat_map(|entry| contents(&entry.unwrap().path())));
    }
    found
}
