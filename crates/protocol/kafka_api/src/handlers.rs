//! The table of supported Kafka APIs and versions, and one handler module per API.
//!
//! The ApiVersions response, request validation, dispatch, metric labels and the tests of every version are derived from the
//! table. See "Add a Kafka API" in `CONTRIBUTING.md`.

mod acl;
mod add_offsets_to_txn;
mod add_partitions_to_txn;
mod alter_client_quotas;
mod alter_configs;
mod alter_partition_reassignments;
mod alter_replica_log_dirs;
mod alter_share_group_offsets;
mod alter_user_scram_credentials;
mod api_versions;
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
mod describe_user_scram_credentials;
mod dispatch;
mod elect_leaders;
mod end_txn;
mod entry_parts;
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
pub(crate) mod sasl_authenticate;
pub(crate) mod sasl_handshake;
mod share_acknowledge;
mod share_fetch;
mod share_group_describe;
mod share_group_heartbeat;
mod share_request;
mod streams_group_describe;
mod streams_group_heartbeat;
mod streams_tasks;
mod sync_group;
mod topic_change;
mod transactional;
mod txn_offset_commit;
mod unregister_broker;
mod update_features;
mod write_txn_markers;

pub use self::dispatch::decode_request;
#[cfg(test)]
pub(crate) use self::dispatch::layout_of;
pub(crate) use self::dispatch::{answer, decode, unsupported_api_versions};

/// Passes the table of supported APIs, ordered by API key, to the macro `$expand`.
///
/// A row is `ApiKey(RequestType) versions => module, style, rule;`. The name of the module is also the name of the API in metrics
/// and logs. Every module declares the `LAYOUT` of its request. The style says what else it provides:
///
/// - `standard`: `async fn handle(&Broker, &Caller, XRequest) -> XResponse`. Errors are codes in the response. The dispatcher
///   applies the request quota and sets `throttle_time_ms`.
/// - `unthrottled`: the same function without the request quota, as for a response that has no `throttle_time_ms`.
/// - `custom`: its own `answer`, for responses that contain file ranges.
/// - `session`: functions that the session calls directly, to pipeline requests or to change the connection's identity.
///
/// The rule is a variant of `supported_apis::Rule`. If the dispatcher denies a request, it sets the response's `error_code`,
/// and the field for a message if the rule names one. Handlers check any further resources, such as the topics of a group.
#[macro_export]
macro_rules! kafka_apis {
    ($expand:ident) => {
        $expand! {
            Produce(ProduceRequest) 3..=13 => produce, session, InHandler;
            Fetch(FetchRequest) 4..=18 => fetch, custom, InHandler;
            ListOffsets(ListOffsetsRequest) 1..=11 => list_offsets, standard, InHandler;
            Metadata(MetadataRequest) 0..=13 => metadata, standard, InHandler;
            OffsetCommit(OffsetCommitRequest) 2..=10 => offset_commit, standard, InHandler;
            OffsetFetch(OffsetFetchRequest) 1..=10 => offset_fetch, standard, InHandler;
            FindCoordinator(FindCoordinatorRequest) 0..=6 => find_coordinator, standard, InHandler;
            JoinGroup(JoinGroupRequest) 0..=9 => join_group, standard, Group(Read);
            Heartbeat(HeartbeatRequest) 0..=4 => heartbeat, standard, Group(Read);
            LeaveGroup(LeaveGroupRequest) 0..=5 => leave_group, standard, Group(Read);
            SyncGroup(SyncGroupRequest) 0..=5 => sync_group, standard, Group(Read);
            DescribeGroups(DescribeGroupsRequest) 0..=6 => describe_groups, standard, InHandler;
            ListGroups(ListGroupsRequest) 0..=5 => list_groups, standard, InHandler;
            SaslHandshake(SaslHandshakeRequest) 0..=1 => sasl_handshake, session, Public;
            ApiVersions(ApiVersionsRequest) 0..=5 => api_versions, standard, Public;
            CreateTopics(CreateTopicsRequest) 2..=7 => create_topics, standard, InHandler;
            DeleteTopics(DeleteTopicsRequest) 1..=6 => delete_topics, standard, InHandler;
            DeleteRecords(DeleteRecordsRequest) 0..=2 => delete_records, standard, InHandler;
            InitProducerId(InitProducerIdRequest) 0..=5 => init_producer_id, standard, InHandler;
            OffsetForLeaderEpoch(OffsetForLeaderEpochRequest) 2..=4 => offset_for_leader_epoch, standard, InHandler;
            AddPartitionsToTxn(AddPartitionsToTxnRequest) 0..=5 => add_partitions_to_txn, standard, InHandler;
            AddOffsetsToTxn(AddOffsetsToTxnRequest) 0..=4 => add_offsets_to_txn, standard, TransactionalId(Write);
            EndTxn(EndTxnRequest) 0..=5 => end_txn, standard, TransactionalId(Write);
            WriteTxnMarkers(WriteTxnMarkersRequest) 1..=2 => write_txn_markers, unthrottled, InHandler;
            TxnOffsetCommit(TxnOffsetCommitRequest) 0..=6 => txn_offset_commit, standard, InHandler;
            DescribeAcls(DescribeAclsRequest) 1..=3 => describe_acls, standard, Cluster(Describe, error_message);
            CreateAcls(CreateAclsRequest) 1..=3 => create_acls, standard, InHandler;
            DeleteAcls(DeleteAclsRequest) 1..=3 => delete_acls, standard, InHandler;
            DescribeConfigs(DescribeConfigsRequest) 1..=4 => describe_configs, standard, InHandler;
            AlterConfigs(AlterConfigsRequest) 0..=2 => alter_configs, standard, InHandler;
            AlterReplicaLogDirs(AlterReplicaLogDirsRequest) 1..=2 => alter_replica_log_dirs, standard, InHandler;
            DescribeLogDirs(DescribeLogDirsRequest) 1..=5 => describe_log_dirs, standard, Cluster(Describe);
            SaslAuthenticate(SaslAuthenticateRequest) 0..=2 => sasl_authenticate, session, Public;
            CreatePartitions(CreatePartitionsRequest) 0..=3 => create_partitions, standard, InHandler;
            DeleteGroups(DeleteGroupsRequest) 0..=3 => delete_groups, standard, InHandler;
            ElectLeaders(ElectLeadersRequest) 0..=2 => elect_leaders, standard, InHandler;
            IncrementalAlterConfigs(IncrementalAlterConfigsRequest) 0..=1
                => incremental_alter_configs, standard, InHandler;
            AlterPartitionReassignments(AlterPartitionReassignmentsRequest) 0..=1
                => alter_partition_reassignments, standard, Cluster(Alter, error_message);
            ListPartitionReassignments(ListPartitionReassignmentsRequest) 0..=0
                => list_partition_reassignments, standard, Cluster(Describe, error_message);
            OffsetDelete(OffsetDeleteRequest) 0..=0 => offset_delete, standard, Group(Delete);
            DescribeClientQuotas(DescribeClientQuotasRequest) 0..=1
                => describe_client_quotas, standard, Cluster(DescribeConfigs, error_message);
            AlterClientQuotas(AlterClientQuotasRequest) 0..=1 => alter_client_quotas, standard, InHandler;
            DescribeUserScramCredentials(DescribeUserScramCredentialsRequest) 0..=0
                => describe_user_scram_credentials, standard, Cluster(Describe, error_message);
            AlterUserScramCredentials(AlterUserScramCredentialsRequest) 0..=0
                => alter_user_scram_credentials, standard, InHandler;
            DescribeQuorum(DescribeQuorumRequest) 0..=2
                => describe_quorum, unthrottled, Cluster(Describe, error_message);
            UpdateFeatures(UpdateFeaturesRequest) 0..=2 => update_features, standard, Cluster(Alter, error_message);
            DescribeCluster(DescribeClusterRequest) 0..=2 => describe_cluster, standard, SignedIn;
            DescribeProducers(DescribeProducersRequest) 0..=0 => describe_producers, standard, InHandler;
            UnregisterBroker(UnregisterBrokerRequest) 0..=0
                => unregister_broker, standard, Cluster(Alter, error_message);
            DescribeTransactions(DescribeTransactionsRequest) 0..=0 => describe_transactions, standard, InHandler;
            ListTransactions(ListTransactionsRequest) 0..=2 => list_transactions, standard, InHandler;
            ConsumerGroupHeartbeat(ConsumerGroupHeartbeatRequest) 0..=1
                => consumer_group_heartbeat, standard, Group(Read, error_message);
            ConsumerGroupDescribe(ConsumerGroupDescribeRequest) 0..=1 => consumer_group_describe, standard, InHandler;
            GetTelemetrySubscriptions(GetTelemetrySubscriptionsRequest) 0..=0
                => get_telemetry_subscriptions, standard, SignedIn;
            PushTelemetry(PushTelemetryRequest) 0..=0 => push_telemetry, standard, SignedIn;
            ListConfigResources(ListConfigResourcesRequest) 0..=1
                => list_config_resources, standard, Cluster(DescribeConfigs);
            DescribeTopicPartitions(DescribeTopicPartitionsRequest) 0..=0
                => describe_topic_partitions, standard, InHandler;
            ShareGroupHeartbeat(ShareGroupHeartbeatRequest) 1..=1
                => share_group_heartbeat, standard, Group(Read, error_message);
            ShareGroupDescribe(ShareGroupDescribeRequest) 1..=1 => share_group_describe, standard, InHandler;
            ShareFetch(ShareFetchRequest) 1..=2 => share_fetch, custom, InHandler;
            ShareAcknowledge(ShareAcknowledgeRequest) 1..=2 => share_acknowledge, standard, InHandler;
            StreamsGroupHeartbeat(StreamsGroupHeartbeatRequest) 0..=1 => streams_group_heartbeat, standard, InHandler;
            StreamsGroupDescribe(StreamsGroupDescribeRequest) 0..=1 => streams_group_describe, standard, InHandler;
            DescribeShareGroupOffsets(DescribeShareGroupOffsetsRequest) 0..=1
                => describe_share_group_offsets, unthrottled, InHandler;
            AlterShareGroupOffsets(AlterShareGroupOffsetsRequest) 0..=0
                => alter_share_group_offsets, standard, Group(Read, error_message);
            DeleteShareGroupOffsets(DeleteShareGroupOffsetsRequest) 0..=0
                => delete_share_group_offsets, standard, Group(Delete, error_message);
        }
    };
}

#[cfg(test)]
mod tests;
