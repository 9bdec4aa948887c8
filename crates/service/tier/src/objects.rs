//! Lists what is stored below a bucket URL, without relying on any list of valid objects.
//!
//! An empty node asks which clusters are there, so that it does not start a new one beside the data of a lost one. The
//! search that verifies an erasure reads every object, including those to which nothing refers.
//!
//! Files are stored in pieces called *chunks*, which normally end after a batch. A chunk of the maximum size can end
//! within one, and the search could not decode that batch without the following chunk.

use std::collections::{BTreeSet, HashMap};

use bytes::Bytes;
use daybook_bucket::{Bucket, BucketError, BucketUrl};

use crate::chunk::CHUNKS_DIR;
use crate::error::TierError;
use crate::options::TierOptions;
use crate::positions::MAIN;
use crate::references::Listing;
use crate::split::CHUNK_BYTES_MAX;
use crate::tier::of_cluster;
use crate::transfer::SEALED_BYTES_MAX;

/// A name and the content. `None` if the object was deleted after the listing.
type Object = Option<(String, Bytes)>;

/// The ids of the clusters that have written below `tier.url`, also those without a restore point.
pub fn stored_clusters(options: &TierOptions) -> Result<Vec<String>, TierError> {
    let Some(url) = &options.url else { return Ok(Vec::new()) };
    Ok(clusters_below(&Bucket::connect(url, &options.bucket)?)?)
}

pub(crate) fn clusters_below(root: &Bucket) -> Result<Vec<String>, BucketError> {
    let mut found = Vec::new();
    for name in root.directories()? {
        if !of_cluster(root, &name, MAIN).directories()?.is_empty() {
            found.push(name);
        }
    }
    Ok(found)
}

/// Iterates over all objects below `url`, and downloads one at a time. If a chunk ends within a batch, the rest of that
/// batch is appended to it.
pub fn all_objects(
    url: &BucketUrl,
    options: &TierOptions,
) -> Result<impl Iterator<Item = Result<Object, BucketError>> + use<>, TierError> {
    let root = Bucket::connect(url, &options.bucket)?;
    let names = root.list("")?;
    let continuations = continuations(&root, &names)?;

    Ok(names.into_iter().map(move |name| {
        let parts = [&name].into_iter().chain(continuations.get(&name).into_iter().flatten());
        let parts: Result<Vec<Bytes>, _> = parts.map(|part| root.get(part, SEALED_BYTES_MAX)).collect();
        Ok(if_present(parts)?.map(|parts| (name, parts.concat().into())))
    }))
}

/// The chunks that complete each chunk of the maximum size. Only restore points record the order of chunks.
fn continuations(root: &Bucket, names: &[String]) -> Result<HashMap<String, Vec<String>>, BucketError> {
    let directory = format!("{CHUNKS_DIR}/");
    let shards: BTreeSet<&str> = names.iter().filter_map(|name| Some(name.rsplit_once(&directory)?.0)).collect();

    let mut continuations = HashMap::new();
    for shard in shards {
        let bucket = root.below(shard);
        for point in Listing::read(&bucket)?.points {
            let files = if_present(point.read(&bucket))?.unwrap_or_default().files;
            let runs = files.iter().flat_map(|file| file.chunk_by(|chunk, _| chunk.bytes() == CHUNK_BYTES_MAX));
            for run in runs.filter(|run| run.len() > 1) {
                let mut names: Vec<String> = run.iter().map(|chunk| format!("{shard}{}", chunk.name())).collect();
                continuations.insert(names.remove(0), names);
            }
        }
    }
    Ok(continuations)
}

pub(crate) fn if_present<T>(result: Result<T, BucketError>) -> Result<Option<T>, BucketError> {
    match result {
        Err(BucketError::Missing { .. }) => Ok(None),
        result => result.map(Some),
    }
}
