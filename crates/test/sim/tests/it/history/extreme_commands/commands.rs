//! A random command of each kind.

use daybook_command::*;
use daybook_handle::{Erasure, ErasureRule, Selector};
use daybook_types::{
    BatchNumber, DecisionNumber, Lsn, NodeId, Offset, Position, RulesVersion, Schema, SchemaId, SchemaReference,
    SchemaType, SchemaVersion, ShardId, StreamVersion, Term, TopicName,
};

use super::fields::Generator;

impl Generator {
    pub fn command(&mut self, name: &str) -> Command {
        match name {
            "append_batch" => self.append_batch().into(),
            "create_topic" => CreateTopic {
                id: self.new_topic(),
                name: self.topic_name(),
                partitions: self.i32(2),
                configs: self.list(Self::config),
            }
            .into(),
            "delete_topic" => DeleteTopic { id: self.topic() }.into(),
            "alter_topic_configs" => {
                AlterTopicConfigs { id: self.topic(), changes: self.list(Self::config_change) }.into()
            }
            "create_partitions" => CreatePartitions { id: self.topic(), total: self.i32(3) }.into(),
            "allocate_producer_id" => AllocateProducerId.into(),
            "commit_offsets" => self.commit_offsets().into(),
            "delete_group" => DeleteGroup { group: self.group() }.into(),
            "delete_offsets" => self.delete_offsets().into(),
            "append_events" => self.append_events().into(),
            "index_records" => IndexRecords {
                partition: self.partition(),
                from: self.offset(0),
                to: self.offset(3),
                batch: self.batch(false),
            }
            .into(),
            "put_subscription" => PutSubscription {
                name: self.text(),
                only_if: self.pick(&[SubscriptionMustBe::New, SubscriptionMustBe::Known]),
                body: self.bytes(),
            }
            .into(),
            "delete_subscription" => DeleteSubscription { name: self.text() }.into(),
            "append_to_transaction" => AppendToTransaction {
                transactional_id: self.transactional_id(),
                partition: self.partition(),
                joins: self.usually(true, &[false]),
                batch: self.batch(true),
            }
            .into(),
            "init_producer" => InitProducer {
                transactional_id: self.transactional_id(),
                timeout_ms: self.i32(0),
                expected: self.option(Self::producer).map(|producer| (producer.id, producer.epoch)),
            }
            .into(),
            "add_to_transaction" => AddToTransaction {
                producer: self.producer(),
                partitions: self.list(Self::partition),
                groups: self.list(Self::group),
                seen: self.option(|this| Lsn(this.u64(9))),
            }
            .into(),
            "commit_offsets_in_transaction" => CommitOffsetsInTransaction {
                producer: self.producer(),
                joins: self.flag(),
                commit: self.commit_offsets(),
                seen: self.option(|this| Lsn(this.u64(9))),
            }
            .into(),
            "end_transaction" => self.end_transaction().into(),
            "sweep_transaction" => self.sweep_transaction().into(),
            "trim_partition" => {
                TrimPartition { partition: self.partition(), to: self.option(|this| this.offset(1).max(Offset(0))) }
                    .into()
            }
            "compacted_to" => {
                CompactedTo { partition: self.partition(), to: self.offset(1), done_to: self.offset(1) }.into()
            }
            "forget_appends" => {
                let offsets = vec![self.offset(1)..self.offset(1), self.offset(1)..self.offset(1)];
                ForgetAppends { partition: self.partition(), offsets }.into()
            }
            "put_share_partition" => self.put_share_partition().into(),
            "write_dead_letters" => WriteDeadLetters {
                put: self.put_share_partition(),
                read_at: Lsn(self.u64(9)),
                letters: self.append_batch(),
            }
            .into(),
            "delete_share_state" => {
                DeleteShareState { group: self.group(), partitions: self.option(|this| this.list(Self::partition)) }
                    .into()
            }
            "alter_group_configs" => {
                AlterGroupConfigs { group: self.group(), changes: self.list(Self::config_change) }.into()
            }
            "alter_configs" => AlterConfigs {
                resource: ConfigResource { kind: self.pick(&ResourceKind::ALL), name: self.text() },
                changes: self.list(Self::config_change),
            }
            .into(),
            "create_definition" => self.create_definition().into(),
            "drop_definition" => self.drop_definition().into(),
            "alter_definition" => self.alter_definition().into(),
            "advance_source" => self.advance_source().into(),
            "advance_copies" => AdvanceCopies {
                complete: self.list(Self::text),
                copying: self.list(Self::text),
                step: self.advance_source(),
            }
            .into(),
            // A version above the latest stops apply by design.
            "upgrade_rules" => UpgradeRules { version: self.usually(RulesVersion::LATEST, &[RulesVersion(0)]) }.into(),
            "put_group_membership" => PutGroupMembership {
                group: self.group(),
                state: self.option(Self::bytes),
                members: self.list(|this| (this.text(), this.option(Self::bytes))),
            }
            .into(),
            "delete_group_membership" => DeleteGroupMembership { group: self.group() }.into(),
            "expire_offsets" => ExpireOffsets { offsets: self.delete_offsets(), committed_until: self.time() }.into(),
            "change_subject" => ChangeSubject {
                subject: self.text(),
                read_at: RegistryRevision(self.usually(u64::MAX, &[0, 1])),
                change: self.subject_change(),
            }
            .into(),
            "set_primary_region" => daybook_command::SetPrimaryRegion { region: self.region() }.into(),
            "put_member" => PutMember(self.member()).into(),
            "remove_member" => RemoveMember { node: self.member().node }.into(),
            "put_user" => PutUser {
                name: self.text(),
                must_exist: self.option(Self::flag),
                administrator: self.option(Self::flag),
                verifiers: self.list(|this| (this.pick(ScramMechanism::ALL), this.option(Self::verifier))),
            }
            .into(),
            "delete_user" => DeleteUser { name: self.text() }.into(),
            "create_role" => CreateRole { name: self.role() }.into(),
            "delete_role" => DeleteRole { name: self.role() }.into(),
            "set_limits" => self.set_limits().into(),
            "alter_members" => self.alter_members().into(),
            "reserve_values" => self.reserve_values().into(),
            "put_api_token" => PutApiToken { id: self.text(), token: self.option(Self::token) }.into(),
            "alter_acls" => AlterAcls { remove: self.list(Self::acl), create: self.list(Self::acl) }.into(),
            "set_decoy_key" => SetDecoyKey(SecretBytes(self.bytes())).into(),
            "append_audit" => AppendAudit { new_topic: self.new_topic(), batch: self.batch(false) }.into(),
            "clock_ahead" => ClockAhead { system_time: self.time() }.into(),
            "sync_log" => SyncLog.into(),
            "erase" => Erase(Erasure {
                id: self.new_topic().0,
                time: self.time(),
                rules: self.list(Self::erasure_rule),
                ..Erasure::default()
            })
            .into(),
            "note_derivation" => self.note_derivation().into(),
            "request_scavenge" => RequestScavenge.into(),
            "tick" => Tick.into(),
            "advance_watermark" => AdvanceWatermark {
                table: self.text(),
                id: WatermarkId { created: Lsn(self.u64(1)), topic: self.topic(), clause: self.u64(1) },
                time_us: self.i64(1),
                timely: Lsn(self.u64(1))..Lsn(self.u64(9)),
            }
            .into(),
            "update_sink" => UpdateSink {
                sink: "sink".to_owned(),
                created: self.usually(self.sink_created, &[Lsn(0)]),
                change: self.sink_change(),
            }
            .into(),
            "advance_mirror" => self.advance_mirror().into(),
            "release_topics" => ReleaseTopics { source: self.text() }.into(),
            "stage_batch" => self.stage_batch().into(),
            // A decision that does not fit the state stops apply by design.
            "place_decisions" => PlaceDecisions {
                from: DecisionNumber(self.u64(1)),
                decisions: self.list(|this| Decision::Defaults(this.list(Self::config))),
            }
            .into(),
            "order_batches" => self.order_batches().into(),
            "plan_shard" => {
                PlanShard { shard: self.shard(), generation: self.u64(1), nodes: self.list(Self::node) }.into()
            }
            "report_shard" => ReportShard {
                shard: self.shard(),
                term: Term(self.u64(0)),
                leader: MemberId { node: self.node(), incarnation: self.i32(1) as u32 },
                voters: self.list(Self::node),
                in_sync: self.list(Self::node),
                completed: self.u64(1),
            }
            .into(),
            "drain_member" => DrainMember { node: self.node() }.into(),
            "extend_job" => ExtendJob { job: self.u64(1), copied_bytes: self.u64(9), timeout_ms: self.u64(9) }.into(),
            "take_lease" => {
                TakeLease { replaces: self.lease(), holder: self.node(), unused_ms: self.i32(0) as u32 }.into()
            }
            "register_columns" => self.register_columns().into(),
            "check_lease" => CheckLease { lease: self.lease(), commands: self.i32(0) as u32 }.into(),
            "hold_advisory_locks" => self.hold_advisory_locks().into(),
            "check_advisory_locks" => {
                CheckAdvisoryLocks { holder: self.lock_holder(), commands: self.i32(0) as u32 }.into()
            }
            "stop_job" => StopJob { job: self.u64(1), is_overdue: self.flag() }.into(),
            "set_down_shards" => SetDownShards { shards: self.list(Self::shard) }.into(),
            "abandon_shard" => AbandonShard { shard: self.shard(), successor: self.shard() }.into(),
            "recover_shard" => RecoverShard {
                shard: self.shard(),
                replica: MemberId { node: self.node(), incarnation: self.i32(1) as u32 },
                term: Term(self.u64(0)),
                ordered: BatchNumber(self.u64(0)),
                damaged: self.list(Self::topic),
            }
            .into(),
            "put_spread_share" => PutSpreadShare {
                shard: self.shard(),
                term: Term(self.u64(0)),
                put: self.put_share_partition(),
                read_at: Lsn(self.u64(9)),
                letters: self.option(Self::append_batch),
            }
            .into(),
            "take_digest" => TakeDigest.into(),
            "change_definitions" => ChangeDefinitions {
                expected: self.list(|this| (this.text(), Lsn(this.u64(1)))),
                changes: self.list(Self::definition_change),
            }
            .into(),
            "commit_writes" => self.commit_writes().into(),
            _ => panic!("add the command {name} to this list"),
        }
    }

    fn erasure_rule(&mut self) -> ErasureRule {
        let rule = ErasureRule::new(self.topic(), &self.text(), &[Selector::Key(self.bytes())]);
        ErasureRule { ends: self.list(|this| this.offset(1)), ..rule }
    }

    fn advance_mirror(&mut self) -> AdvanceMirror {
        let Command::CreateTopic(mut topic) = self.command("create_topic") else { unreachable!() };
        topic.name = TopicName::new(&topic.id.to_string()).unwrap();
        let append = MirrorAppend {
            partition: daybook_types::PartitionId { topic: topic.id, ..self.partition() },
            start: self.offset(0),
            end: self.offset(1 << 32),
            batches: self.batch(false),
        };

        AdvanceMirror {
            source: "mirror".to_owned(),
            step: self.u64(self.mirror_steps + 1),
            progress: self.option(Self::bytes),
            topics: vec![topic],
            appends: self.list(|_| append.clone()),
            groups: self.list(Self::commit_offsets),
        }
    }

    fn register_columns(&mut self) -> RegisterColumns {
        let columns = [1, 2].map(|number| daybook_types::UpstreamColumn {
            number: self.i32(number) as u32,
            name: self.text(),
            key_field: None,
            missing_value: Some(self.text()),
        });
        let columns = daybook_types::UpstreamColumns { numbering: self.i32(1) as u64, columns: columns.into() };
        RegisterColumns { source: self.text(), topic: self.topic(), columns, is_current: self.pick(&[false, true]) }
    }

    fn advance_source(&mut self) -> AdvanceSource {
        AdvanceSource {
            source: self.text(),
            step: self.u64(1),
            progress: self.bytes(),
            end: self.usually(false, &[true]).then(|| self.end_transaction()),
            batches: self.list(Self::append_batch),
            events: self.list(Self::append_events),
        }
    }

    fn sink_change(&mut self) -> SinkChange {
        let epoch = self.usually(1, &[0, u32::MAX]);
        match self.pick(&[1, 2, 3, 4, 5, 6, 7, 8, 9]) {
            1 => SinkChange::Claim { epoch_min: epoch },
            2 => SinkChange::Advance {
                epoch,
                progress: self.bytes(),
                needed: self
                    .option(|this| NeededRecords { topic: this.topic(), from: this.list(|this| this.offset(1)) }),
                parked: self.list(|this| (this.u64(1), this.option(Self::bytes))),
            },
            3 => SinkChange::Append { epoch, position: self.bytes(), batches: self.list(Self::append_batch) },
            4 => SinkChange::Report { report: self.bytes() },
            5 => SinkChange::Flush,
            6 => SinkChange::Retry { id: self.option(|this| this.u64(1)) },
            7 => SinkChange::Skip { id: self.option(|this| this.u64(1)) },
            8 => SinkChange::Mark { epoch },
            _ => SinkChange::AppendEvents {
                epoch,
                position: self.bytes(),
                read_at: Lsn(self.u64(1)),
                events: self.append_events(),
            },
        }
    }

    /// Most parts are usually absent, because any of them can cause a refusal.
    fn commit_writes(&mut self) -> CommitWrites {
        let mut commit = CommitWrites::default();
        let parts =
            ["append_batch", "create_topic", "delete_topic", "trim_partition", "end_transaction", "change_definitions"];
        for name in self.list(|this| this.pick(&parts)) {
            match self.command(name) {
                Command::AppendBatch(append) => {
                    let checked_to = self.list(|this| this.offset(0));
                    let hashes = self.list(|this| this.i32(1) as u32);
                    let unlocked_since = Some(Lsn(self.u64(9)));
                    let keys = KeysUnchanged { topic: append.partition.topic, checked_to, hashes, unlocked_since };
                    match self.pick(&[None, None, Some(false), Some(true)]) {
                        Some(is_exclusive) => commit.locks.push(daybook_command::LockedRows { keys, is_exclusive }),
                        None => commit.conditions.push(keys),
                    }
                    commit.batches.push(append);
                }
                Command::CreateTopic(create) => commit.create_topics.push(create),
                Command::DeleteTopic(delete) => commit.delete_topics.push(delete.id),
                Command::TrimPartition(trim) => commit.truncate_topics.push(trim.partition.topic),
                Command::EndTransaction(end) => commit.end = Some(end),
                Command::ChangeDefinitions(changes) => commit.definitions = Some(changes),
                other => unreachable!("{other:?}"),
            }
        }
        commit.reads = self.list(|this| (this.topic(), Lsn(this.u64(9))));
        commit.derivations = self.list(Self::note_derivation);
        commit.staged_topics = self.list(|this| this.topic());
        commit.reservation = self.pick(&[None, None, Some(0), Some(1), Some(u16::MAX)]).map(|duration_ms| {
            daybook_command::ReserveTopics { owner: self.u64(1), topics: self.list(|this| this.topic()), duration_ms }
        });
        commit
    }

    fn note_derivation(&mut self) -> NoteDerivation {
        let mut from = DerivedFrom::default();
        for name in self.list(Self::topic_name) {
            let derivation = self.pick(&[Derivation::Copy, Derivation::Rows, Derivation::Letters]);
            from.add(name.as_str(), derivation, Lsn(self.u64(1)));
        }
        NoteDerivation { topic: self.topic(), from }
    }

    fn topic_name(&mut self) -> TopicName {
        TopicName::new(self.pick(&["a", "b", "c", &"d".repeat(249), "_audit", "__consumer_offsets"])).unwrap()
    }

    fn append_batch(&mut self) -> AppendBatch {
        AppendBatch { partition: self.partition(), batch: self.batch(false) }
    }

    fn append_events(&mut self) -> AppendEvents {
        AppendEvents {
            streams: self.list(Self::stream_check),
            condition: self.option(Self::condition),
            batches: self.list(|this| EventBatch { partition: this.partition(), batch: this.batch(false) }),
        }
    }

    fn stream_check(&mut self) -> StreamCheck {
        use ExpectedVersion::{Any, Exact, Exists, Imported, NoStream, SoftDeleted};

        let version = StreamVersion(self.u64(u64::MAX));
        let others = [NoStream, Exists, SoftDeleted, Exact(version), Imported(version)];
        StreamCheck { topic: self.topic(), name: self.bytes(), expected: self.usually(Any, &others) }
    }

    fn condition(&mut self) -> AppendCondition {
        AppendCondition {
            items: self.list(|this| TermQuery { types: this.list(Self::bytes), tags: this.list(Self::bytes) }),
            after: self.option(|this| Position(this.u64(u64::MAX))),
        }
    }

    fn put_share_partition(&mut self) -> PutSharePartition {
        PutSharePartition {
            group: self.group(),
            partition: self.partition(),
            only_if: self.option(|this| this.i32(0)),
            state: SharePartitionState { epoch: self.i32(0), start: self.offset(0), runs: self.list(Self::share_run) },
        }
    }

    fn commit_offsets(&mut self) -> CommitOffsets {
        CommitOffsets { group: self.group(), protocol_type: self.text(), offsets: self.list(Self::offset_to_commit) }
    }

    fn offset_to_commit(&mut self) -> OffsetToCommit {
        OffsetToCommit {
            partition: self.partition(),
            offset: self.offset(1),
            leader_epoch: self.i32(0),
            metadata: self.text(),
        }
    }

    fn delete_offsets(&mut self) -> DeleteOffsets {
        DeleteOffsets { group: self.group(), partitions: self.list(Self::partition) }
    }

    fn end_transaction(&mut self) -> EndTransaction {
        EndTransaction {
            producer: self.producer(),
            commits: self.flag(),
            bumps_epoch: self.flag(),
            seen: self.option(|this| Lsn(this.u64(9))),
        }
    }

    fn sweep_transaction(&mut self) -> SweepTransaction {
        let producer = self.producer();
        match self.pick(&[0, 1, 2]) {
            0 => SweepTransaction::TimedOut { producer, started: self.time() },
            1 => SweepTransaction::Unused { transactional_id: producer.transactional_id, unused_ms: self.i64(0) },
            _ => {
                SweepTransaction::Hanging { partition: self.partition(), producer: producer.id, epoch: producer.epoch }
            }
        }
    }

    fn share_run(&mut self) -> ShareRun {
        ShareRun { first: self.offset(0), last: self.offset(1), is_done: self.flag(), deliveries: self.i32(1) as u16 }
    }

    pub(super) fn create_definition(&mut self) -> CreateDefinition {
        let kind = self.usually(DefinitionKind::Source, &DefinitionKind::ALL);
        let uses = self.option(|this| this.list(Self::text)).unwrap_or_default();
        CreateDefinition { kind, name: self.text(), text: self.text(), uses }
    }

    pub(super) fn alter_definition(&mut self) -> AlterDefinition {
        let CreateDefinition { kind, name, text, uses } = self.create_definition();
        AlterDefinition { kind, name, text, uses }
    }

    pub(super) fn drop_definition(&mut self) -> DropDefinition {
        DropDefinition { kind: self.pick(&DefinitionKind::ALL), name: self.text(), cascade: self.flag() }
    }

    fn subject_change(&mut self) -> SubjectChange {
        let version = |this: &mut Self| SchemaVersion(this.i32(1));
        match self.pick(&[0, 1, 2, 3]) {
            0 => SubjectChange::Delete { versions: self.list(version), is_permanent: self.flag() },
            1 => SubjectChange::Configure(SubjectSettings {
                compatibility: self.option(|this| this.pick(Compatibility::ALL)),
                mode: self.option(|this| this.pick(SubjectMode::ALL)),
                normalizes: self.option(Self::flag),
                is_lenient: self.option(Self::flag),
            }),
            kind => {
                let mut schema = Schema::new(self.pick(&SchemaType::ALL), self.text());
                if kind == 3 {
                    schema.annotations = self.option(Self::text);
                    schema.references = self.list(|this| SchemaReference {
                        name: this.text(),
                        subject: this.text(),
                        version: version(this),
                    });
                }

                let id = self.option(|this| SchemaId(this.i32(1)));
                SubjectChange::Register(NewVersion {
                    version: version(self),
                    id,
                    guid: self.topic().0,
                    schema: schema.into(),
                })
            }
        }
    }

    fn member(&mut self) -> MemberInfo {
        MemberInfo {
            node: NodeId(self.i32(1) as u32),
            incarnation: self.i32(1) as u32,
            listeners: self.option(|this| Listeners {
                kafka: this.address(),
                http: this.address(),
                sql: this.address(),
                extra_kafka: Default::default(),
            }),
            profile: Default::default(),
            rack: self.option(Self::text),
            version: self.text(),
            rules_max: RulesVersion(self.i32(4) as u32),
        }
    }

    /// Creates two data shards, and spreads a topic over them.
    pub fn data_shards(&mut self) -> Vec<Command> {
        let plan = |shard| PlanShard { shard: ShardId(shard), generation: 0, nodes: vec![NodeId(1)] }.into();
        let set =
            ["daybook.spread", "errors.deadletterqueue.group.enable"].map(|name| (name.into(), Some("true".into())));
        let changes = [set, ["daybook.streams", "cleanup.policy"].map(|name| (name.into(), None))].concat();

        let spread = AlterTopicConfigs { id: self.topic(), changes };
        vec![plan(1), plan(2), spread.into()]
    }

    fn stage_batch(&mut self) -> StageBatch {
        let transaction = self.option(|this| StagedTransaction {
            id: this.transactional_id(),
            joins: this.flag(),
            seen: Lsn(this.u64(u64::MAX)),
        });
        StageBatch { partition: self.partition(), batch: self.batch(transaction.is_some()), transaction }
    }

    fn order_batches(&mut self) -> OrderBatches {
        let header =
            |StageBatch { partition, transaction, batch }| StagedHeader { partition, transaction, header: batch };
        OrderBatches {
            shard: self.shard(),
            from: BatchNumber(self.u64(0)),
            headers: self.list(|this| header(this.stage_batch())),
            at: Lsn(self.u64(1)),
            placed: DecisionNumber(self.u64(1)),
        }
    }

    fn shard(&mut self) -> ShardId {
        ShardId(self.usually(1, &[0, 2, 2, 2, u32::MAX]))
    }

    fn node(&mut self) -> NodeId {
        NodeId(self.i32(1) as u32)
    }

    fn address(&mut self) -> HostPort {
        HostPort { host: self.text(), port: self.i32(1) as u16 }
    }

    fn verifier(&mut self) -> ScramVerifier {
        ScramVerifier {
            iterations: self.i32(1) as u32,
            salt: self.bytes(),
            stored_key: self.bytes(),
            server_key: self.bytes(),
        }
    }

    fn token(&mut self) -> ApiToken {
        ApiToken { user: self.text(), hash: SecretBytes(self.bytes()), expires: self.time() }
    }

    fn acl(&mut self) -> Acl {
        Acl {
            resource_type: self.pick(ResourceType::ALL),
            pattern: self.pick(PatternType::ALL),
            name: self.text(),
            principal: Acl::principal_of(&self.text()),
            host: self.text(),
            operation: self.pick(Operation::ALL),
            permission: self.pick(Permission::ALL),
        }
    }
}
