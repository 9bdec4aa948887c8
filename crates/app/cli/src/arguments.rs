//! Command-line arguments.

use clap::{Parser, Subcommand};
use daybook_client::session::GlobalFlags;

use crate::commands::acl::AclArguments;
use crate::commands::backup::BackupArguments;
use crate::commands::category::CategoryArguments;
use crate::commands::cert::CertArguments;
use crate::commands::check::CheckArguments;
use crate::commands::cluster::ClusterArguments;
use crate::commands::completions::CompletionsArguments;
use crate::commands::config::ConfigArguments;
use crate::commands::consume::ConsumeArguments;
use crate::commands::demo::DemoArguments;
use crate::commands::dump::DumpArguments;
use crate::commands::erase::EraseArguments;
use crate::commands::group::GroupArguments;
use crate::commands::load::LoadArguments;
use crate::commands::log::LogArguments;
use crate::commands::man_pages::ManPagesArguments;
use crate::commands::produce::ProduceArguments;
use crate::commands::profile::ProfileArguments;
use crate::commands::restore::RestoreArguments;
use crate::commands::role::RoleArguments;
use crate::commands::schema::SchemaArguments;
use crate::commands::serve::ServeArguments;
use crate::commands::sink::SinkArguments;
use crate::commands::source::SourceArguments;
use crate::commands::sql::SqlArguments;
use crate::commands::status::StatusArguments;
use crate::commands::stream::StreamArguments;
use crate::commands::subscription::SubscriptionArguments;
use crate::commands::table::TableArguments;
use crate::commands::token::TokenArguments;
use crate::commands::topic::TopicArguments;
use crate::commands::transaction::TransactionArguments;
use crate::commands::user::UserArguments;

/// Path of the configuration file.
pub const CONFIG_VARIABLE: &str = "DAYBOOK_CONFIG";

/// Kafka topics, an event store and live SQL views over one durable log.
#[derive(Debug, Parser)]
#[command(name = "daybook", version, propagate_version = true, max_term_width = 110)]
pub struct Arguments {
    #[command(flatten)]
    pub flags: GlobalFlags,

    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run the server.
    Serve(ServeArguments),
    /// Run a server with a small shop that keeps producing data.
    Demo(DemoArguments),
    /// Show how far each reader is behind, what is stuck, and the busiest topics.
    Status(StatusArguments),
    /// Compare the contracts of topics with measured rates. Exits with 1 if one is missed.
    Check(CheckArguments),
    /// Show the effective configuration and where each value came from.
    Config(ConfigArguments),
    /// Save, list and delete the addresses and credentials of clusters.
    Profile(ProfileArguments),
    /// Create certificates for TLS.
    Cert(CertArguments),
    /// Show and change the members of a cluster.
    Cluster(ClusterArguments),
    /// Create, list, alter and delete users.
    User(UserArguments),
    /// Create, list and delete roles, and change their members.
    Role(RoleArguments),
    /// Create, list and revoke API tokens.
    Token(TokenArguments),
    /// Add, list and remove access rules.
    Acl(AclArguments),
    /// Create, list, describe, alter, trim and delete topics.
    Topic(TopicArguments),
    /// Register, list, show, check and delete schemas.
    Schema(SchemaArguments),
    /// Write lines as records.
    Produce(ProduceArguments),
    /// Read records.
    Consume(ConsumeArguments),
    /// List, describe, configure, reset and delete consumer groups.
    Group(GroupArguments),
    /// List and abort open transactions.
    Transaction(TransactionArguments),
    /// Append to, read, follow, list and delete event streams.
    Stream(StreamArguments),
    /// List persistent subscriptions and replay their parked messages.
    Subscription(SubscriptionArguments),
    /// List categories of streams.
    Category(CategoryArguments),
    /// Run SQL interactively, from the command line or from a file.
    Sql(SqlArguments),
    /// Load CSV, JSON or Parquet files into a table.
    Load(LoadArguments),
    /// List sources, pause and resume them, and promote a mirror.
    Source(SourceArguments),
    /// List sinks, handle their parked rows, verify their targets and wait for them.
    Sink(SinkArguments),
    /// Print the definition of a table, also for Apache Flink and Apache Spark.
    Table(TableArguments),
    /// Remove the data of people from topics, views, sinks and the bucket.
    Erase(EraseArguments),
    /// Print all definitions, users and rights as SQL that recreates them on an empty server.
    Dump(DumpArguments),
    /// Back up a running server to a directory, or update that backup.
    Backup(BackupArguments),
    /// Create a data directory from a backup or a bucket.
    Restore(RestoreArguments),
    /// Inspect and repair the data directory of a stopped node.
    Log(LogArguments),
    /// Print a completion script for a shell.
    Completions(CompletionsArguments),
    /// Write man pages to a directory.
    ManPages(ManPagesArguments),
    /// Run the SQL process of a server. Only `serve` uses this.
    #[command(hide = true)]
    SqlProcess,
}
