//! The table of supported Kafka APIs and versions, and one handler module per API.
//!
//! The ApiVersions response, request validation, dispatch, metric labels and the tests of every version are derived from the
//! table. See "Add a Kafka API" in `CONTRIBUTING.md`. The two APIs that the message library lacks are listed in `dispatch.rs`.

mod acl;
mod add_offsets_to_txn;
mod add_partitions_to_txn;
mod alter_client_quotas;
mod alter_configs;
mod alter_partition_reassignments;
mod alter_replica_log_dirs;
mod alter_share_group_offsets;
mod api_versions;
mod authorized_operations;
mod config_change;
mod config_resource;
mod consumer_group_describe;
mod consumer_group_heartbeat;
mod create_acls;
mod create_partitions;
mod create_topics;
mod delete_acls;
mod delete_groups;
mod delete_records;
mod delete_share_group_offsets;
mod delete_topics;
mod describe_acls;
mod describe_client_quotas;
mod describe_cluster;
mod describe_configs;
mod describe_groups;
mod describe_log_dirs;
mod describe_producers;
mod describe_quorum;
mod describe_share_group_offsets;
mod describe_topic_partitions;
mod describe_transactions;
mod dispatch;
mod elect_leaders;
mod end_txn;
mod fetch;
mod find_coordinator;
mod get_telemetry_subscriptions;
mod group_configs;
mod heartbeat;
mod incremental_alter_configs;
mod init_producer_id;
mod join_group;
mod leave_group;
mod list_config_resources;
mod list_groups;
mod list_offsets;
mod list_partition_reassignments;
mod list_transactions;
mod member_ref;
mod metadata;
mod offset_commit;
mod offset_commit_checks;
mod offset_delete;
mod offset_fetch;
mod offset_for_leader_epoch;
pub(crate) mod produce;
mod push_telemetry;
mod refusal;
mod share_acknowledge;
mod share_fetch;
mod share_group_describe;
mod share_group_heartbeat;
mod share_request;
mod streams_group_describe;
mod streams_group_heartbeat;
mod sync_group;
mod topic_change;
mod transactional;
mod txn_offset_commit;
mod unregister_broker;
mod update_features;
mod write_txn_markers;

pub(crate) use self::dispatch::{RequestError, answer, decode, layout_of, rows, unsupported_api_versions};
pub use self::dispatch::{Row, TABLE, decode_request, find_api};
pub(crate) use self::refusal::Refusal;

/// Passes the table of supported APIs, ordered by API key, to the macro `$expand`.
///
/// A row is `ApiKey(RequestType) versions => module, style;`. The name of the module is also the name of the API in metrics
/// and logs. Every module declares the `LAYOUT` of its request. The style says what else it provides:
///
/// - `standard`: `async fn handle(&Broker, &Caller, XRequest) -> XResponse`. Errors are codes in the response. The dispatcher
///   applies the request quota and sets `throttle_time_ms`.
/// - `unthrottled`: the same function, for a response that has no `throttle_time_ms`.
/// - `custom`: its own `decode` and `answer`, for responses that contain file ranges and for versions that the message
///   library does not support.
/// - `pipelined`: functions that the session calls directly, so that it can read more requests before it responds.
#[macro_export]
macro_rules! kafka_apis {
    ($expand:ident) => {
        $expand! {
            Produce(ProduceRequest) 3..=13 => produce, pipelined;
            Fetch(FetchRequest) 4..=18 => fetch, custom;
            ListOffsets(ListOffsetsRequest) 1..=10 => list_offsets, standard;
            Metadata(MetadataRequest) 0..=13 => metadata, standard;
            OffsetCommit(OffsetCommitRequest) 2..=9 => offset_commit, standard;
            OffsetFetch(OffsetFetchRequest) 1..=9 => offset_fetch, standard;
            FindCoordinator(FindCoordinatorRequest) 0..=6 => find_coordinator, standard;
            JoinGroup(JoinGroupRequest) 0..=9 => join_group, standard;
            Heartbeat(HeartbeatRequest) 0..=4 => heartbeat, standard;
            LeaveGroup(LeaveGroupRequest) 0..=5 => leave_group, standard;
            SyncGroup(SyncGroupRequest) 0..=5 => sync_group, standard;
            DescribeGroups(DescribeGroupsRequest) 0..=6 => describe_groups, standard;
            ListGroups(ListGroupsRequest) 0..=5 => list_groups, standard;
            ApiVersions(ApiVersionsRequest) 0..=4 => api_versions, standard;
            CreateTopics(CreateTopicsRequest) 2..=7 => create_topics, standard;
            DeleteTopics(DeleteTopicsRequest) 1..=6 => delete_topics, standard;
            DeleteRecords(DeleteRecordsRequest) 0..=2 => delete_records, standard;
            InitProducerId(InitProducerIdRequest) 0..=5 => init_producer_id, standard;
            OffsetForLeaderEpoch(OffsetForLeaderEpochRequest) 2..=4 => offset_for_leader_epoch, standard;
            AddPartitionsToTxn(AddPartitionsToTxnRequest) 0..=5 => add_partitions_to_txn, standard;
            AddOffsetsToTxn(AddOffsetsToTxnRequest) 0..=4 => add_offsets_to_txn, standard;
            EndTxn(EndTxnRequest) 0..=5 => end_txn, standard;
            WriteTxnMarkers(WriteTxnMarkersRequest) 1..=1 => write_txn_markers, unthrottled;
            TxnOffsetCommit(TxnOffsetCommitRequest) 0..=5 => txn_offset_commit, standard;
            DescribeAcls(DescribeAclsRequest) 1..=3 => describe_acls, standard;
            CreateAcls(CreateAclsRequest) 1..=3 => create_acls, standard;
            DeleteAcls(DeleteAclsRequest) 1..=3 => delete_acls, standard;
            DescribeConfigs(DescribeConfigsRequest) 1..=4 => describe_configs, standard;
            AlterConfigs(AlterConfigsRequest) 0..=2 => alter_configs, standard;
            AlterReplicaLogDirs(AlterReplicaLogDirsRequest) 1..=2 => alter_replica_log_dirs, standard;
            DescribeLogDirs(DescribeLogDirsRequest) 1..=4 => describe_log_dirs, standard;
            CreatePartitions(CreatePartitionsRequest) 0..=3 => create_partitions, standard;
            DeleteGroups(DeleteGroupsRequest) 0..=2 => delete_groups, standard;
            ElectLeaders(ElectLeadersRequest) 0..=2 => elect_leaders, standard;
            IncrementalAlterConfigs(IncrementalAlterConfigsRequest) 0..=1 => incremental_alter_configs, standard;
            AlterPartitionReassignments(AlterPartitionReassignmentsRequest) 0..=1 => alter_partition_reassignments, standard;
            ListPartitionReassignments(ListPartitionReassignmentsRequest) 0..=0 => list_partition_reassignments, standard;
            OffsetDelete(OffsetDeleteRequest) 0..=0 => offset_delete, standard;
            DescribeClientQuotas(DescribeClientQuotasRequest) 0..=1 => describe_client_quotas, standard;
            AlterClientQuotas(AlterClientQuotasRequest) 0..=1 => alter_client_quotas, standard;
            DescribeQuorum(DescribeQuorumRequest) 0..=2 => describe_quorum, unthrottled;
            UpdateFeatures(UpdateFeaturesRequest) 0..=2 => update_features, standard;
            DescribeCluster(DescribeClusterRequest) 0..=2 => describe_cluster, standard;
            DescribeProducers(DescribeProducersRequest) 0..=0 => describe_producers, standard;
            UnregisterBroker(UnregisterBrokerRequest) 0..=0 => unregister_broker, standard;
            DescribeTransactions(DescribeTransactionsRequest) 0..=0 => describe_transactions, standard;
            ListTransactions(ListTransactionsRequest) 0..=2 => list_transactions, standard;
            ConsumerGroupHeartbeat(ConsumerGroupHeartbeatRequest) 0..=1 => consumer_group_heartbeat, standard;
            ConsumerGroupDescribe(ConsumerGroupDescribeRequest) 0..=1 => consumer_group_describe, standard;
            GetTelemetrySubscriptions(GetTelemetrySubscriptionsRequest) 0..=0 => get_telemetry_subscriptions, standard;
            PushTelemetry(PushTelemetryRequest) 0..=0 => push_telemetry, standard;
            ListConfigResources(ListConfigResourcesRequest) 0..=1 => list_config_resources, standard;
            DescribeTopicPartitions(DescribeTopicPartitionsRequest) 0..=0 => describe_topic_partitions, standard;
            ShareGroupHeartbeat(ShareGroupHeartbeatRequest) 1..=1 => share_group_heartbeat, standard;
            ShareGroupDescribe(ShareGroupDescribeRequest) 1..=1 => share_group_describe, standard;
            ShareFetch(ShareFetchRequest) 1..=2 => share_fetch, custom;
            ShareAcknowledge(ShareAcknowledgeRequest) 1..=2 => share_acknowledge, custom;
            DescribeShareGroupOffsets(DescribeShareGroupOffsetsRequest) 0..=1 => describe_share_group_offsets, custom;
            AlterShareGroupOffsets(AlterShareGroupOffsetsRequest) 0..=0 => alter_share_group_offsets, standard;
            DeleteShareGroupOffsets(DeleteShareGroupOffsetsRequest) 0..=0 => delete_share_group_offsets, standard;
        }
    };
}

#[cfg(test)]
mod tests;
