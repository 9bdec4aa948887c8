//! Tests the sink `INTO FILES` in situations that random kills rarely produce, such as an old writer that continues, or
//! a commit that was interrupted. Also tests that a sink cannot leave its directory.

use std::fs;
use std::path::Path;

use daybook_connector_api::sink::{SinkCluster, TableDescription, Target};
use daybook_types::{Lsn, NodeId};

use super::*;

fn batch(id: i64) -> SinkBatch {
    let rows =
        RecordBatch::try_from_iter_with_nullable([("id", Arc::new(Int64Array::from(vec![id])) as ArrayRef, true)]);
    SinkBatch {
        rows: rows.unwrap(),
        deletes: vec![false],
        counts: Vec::new(),
        is_new: vec![false],
        is_parked: Vec::new(),
        origins: Vec::new(),
        order_keys: Vec::new(),
        generation: 1,
        lsn: Lsn(1),
        version: WriteVersion(1),
    }
}

fn spec(root: &Path, path: &str) -> TargetSpec {
    TargetSpec {
        id: uuid::Uuid::nil(),
        name: "archive".to_owned(),
        mode: SinkMode::Append,
        schema: batch(0).rows.schema(),
        key: Vec::new(),
        is_multiset: false,
        is_new: false,
        table: TableDescription::default(),
        json_shapes: Default::default(),
        is_records: false,
        options: [("path", path), ("format", "json")].into_iter().collect(),
        files_directory: Some(root.join("allowed")),
        claimed_elsewhere: None,
        may_use_aws_role: false,
        active_sinks: Vec::new(),
        cluster: SinkCluster::default(),
        scratch_directory: root.join("scratch"),
    }
}

async fn connect(root: &Path, path: &str) -> Result<Box<dyn Target>> {
    blocking::connect_table::<Files>(spec(root, path)).await
}

async fn claim(root: &Path, epoch: u32) -> (Box<dyn Target>, Option<Lsn>) {
    let mut target = connect(root, "out").await.unwrap();
    let position = target.claim(Epoch(epoch)).await.unwrap();
    (target, position.map(|position| position.lsn))
}

async fn commit(target: &mut dyn Target, id: u32) -> Result<()> {
    target.write(&batch(id.into())).await?;
    target.commit(&SinkPosition { lsn: Lsn(id.into()), ..SinkPosition::default() }).await
}

fn contents(root: &Path, directory: &str) -> Vec<String> {
    let entries = fs::read_dir(root.join("allowed/out").join(directory)).unwrap();
    let mut texts: Vec<_> = entries.filter_map(|entry| fs::read_to_string(entry.unwrap().path()).ok()).collect();
    texts.sort();
    texts
}

#[tokio::test]
async fn an_old_writer_is_fenced_even_if_the_number_of_its_manifest_is_free_again() {
    for commits in [0, 2] {
        let root = tempfile::tempdir().unwrap();
        let (mut old, _) = claim(root.path(), 1).await;
        let (mut new, _) = claim(root.path(), 2).await;
        for _ in 0..commits {
            commit(&mut *new, 5).await.unwrap();
        }

        assert_eq!(commit(&mut *old, 9).await, Err(TargetError::Fenced(Epoch(2))));
        assert_eq!(claim(root.path(), 3).await.1, (commits > 0).then_some(Lsn(5)));
        assert_eq!(contents(root.path(), ""), vec!["{\"id\":5}\n"; commits]);
        assert!(contents(root.path(), "_daybook/pending").is_empty());
        assert_eq!(contents(root.path(), "_daybook/commits").len(), 1);
    }
}

#[tokio::test]
async fn the_next_writer_publishes_the_files_of_an_interrupted_commit() {
    let root = tempfile::tempdir().unwrap();
    let (mut target, _) = claim(root.path(), 1).await;
    let obstacle = root.path().join("allowed/out/000000000002-00000-1.jsonl");
    fs::create_dir(&obstacle).unwrap();
    commit(&mut *target, 7).await.unwrap_err();

    fs::remove_dir(obstacle).unwrap();
    assert_eq!(claim(root.path(), 2).await.1, Some(Lsn(7)));
    assert_eq!(contents(root.path(), ""), ["{\"id\":7}\n"]);
}

#[tokio::test]
async fn a_sink_reaches_neither_other_directories_nor_the_credentials_of_the_server() {
    let root = tempfile::tempdir().unwrap();
    connect(root.path(), "out").await.unwrap();
    std::os::unix::fs::symlink(root.path(), root.path().join("allowed/link")).unwrap();

    let absolute = format!("file://{}/allowed-not", root.path().display());
    for path in ["../out", "new/../../out", "link/out", &absolute, "s3://bucket/out"] {
        let error = connect(root.path(), path).await.err().expect(path).to_string();
        assert!(error.contains(if path.starts_with("s3") { "access_key_id" } else { "outside" }), "{error}");
    }
}

#[tokio::test]
async fn only_a_load_into_an_empty_directory_commits_in_parts() {
    let root = tempfile::tempdir().unwrap();
    for (epoch, is_in_parts) in [(1, true), (2, false)] {
        let upserts = TargetSpec { mode: SinkMode::Upsert, key: vec![0], ..spec(root.path(), "out") };
        let mut target = blocking::connect_table::<Files>(upserts).await.unwrap();
        target.claim(Epoch(epoch)).await.unwrap();
        target.commit(&SinkPosition::default()).await.unwrap();

        target.begin_load(WriteVersion(1)).await.unwrap();
        assert_eq!(target.load_commit_interval().is_some(), is_in_parts);
        target.end_load(WriteVersion(1), &batch(1)).await.unwrap();
        commit(&mut *target, 1).await.unwrap();
    }
}

#[tokio::test]
async fn a_partition_column_that_no_table_has_gets_a_notice() {
    let root = tempfile::tempdir().unwrap();
    let mut table = spec(root.path(), "out");
    table.table.name = Some(daybook_connector_api::sink::SinkTableName { schema: "public".into(), table: "t".into() });
    table.options.0.insert("partition_by".to_owned(), "day(craeted)".to_owned());

    let notices = blocking::connect::<Files>(vec![table]).await.unwrap().notices();
    assert!(notices.len() == 1 && notices[0].contains("column craeted of"), "{notices:?}");
}

#[tokio::test]
async fn a_directory_without_the_claim_of_another_member_is_refused() {
    let root = tempfile::tempdir().unwrap();
    let expecting = TargetSpec { claimed_elsewhere: Some((NodeId(2), Epoch(5))), ..spec(root.path(), "out") };

    // The directory is first empty, and then has only an earlier claim.
    for next_epoch in [4, 5] {
        let error = blocking::connect_table::<Files>(expecting.clone()).await.err().unwrap();
        assert!(error.to_string().contains("share sinks.directory"), "{error}");
        assert_eq!(blocking::sign_in::<Files>(expecting.clone()).await, Err(error));
        claim(root.path(), next_epoch).await;
    }
    blocking::sign_in::<Files>(expecting.clone()).await.unwrap();
    blocking::connect_table::<Files>(expecting).await.unwrap();
}
