//! The top level of the command line of `daybook`: the flags that all commands share, and the list of commands.
//!
//! clap derives the parser from these types, and their doc comments are the texts of `--help`. The arguments of each
//! command are in its own file below `commands/`.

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
use crate::commands::connection::ConnectionArguments;
use crate::commands::consume::ConsumeArguments;
use crate::commands::demo::DemoArguments;
use crate::commands::dump::DumpArguments;
use crate::commands::erase::{EraseArguments, ErasureArguments};
use crate::commands::group::GroupArguments;
use crate::commands::load::LoadArguments;
use crate::commands::log::LogArguments;
use crate::commands::man_pages::ManPagesArguments;
use crate::commands::produce::ProduceArguments;
use crate::commands::profile::ProfileArguments;
use crate::commands::project::{ApplyArguments, FolderArguments, TestArguments};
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
use crate::commands::view::ViewArguments;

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
    /// Run the server. `daybook config --keys` describes all its settings.
    Serve(ServeArguments),
    /// Run a server with a small shop that keeps producing data.
    Demo(DemoArguments),
    /// Show how far consumers, views and sinks are behind, what is stuck, and the busiest topics.
    Status(StatusArguments),
    /// Check the contracts of topics, such as how long a reader may be down. Exits with 1 if one is missed.
    Check(CheckArguments),
    /// Show the effective configuration and where each value came from.
    Config(ConfigArguments),
    /// Save, list and delete the addresses and credentials of clusters.
    Profile(ProfileArguments),
    /// Create certificates for TLS.
    Cert(CertArguments),
    /// Show and change the members of a cluster.
    Cluster(ClusterArguments),
    /// Create, list, describe, alter and delete users.
    User(UserArguments),
    /// Create, list, describe and delete roles, and change their members.
    Role(RoleArguments),
    /// Create, list and delete API tokens.
    Token(TokenArguments),
    /// Add, list and delete access rules.
    Acl(AclArguments),
    /// Create, list, describe, alter, trim and delete topics.
    Topic(TopicArguments),
    /// Register, list, describe, check and delete schemas.
    Schema(SchemaArguments),
    /// Write each line of the input to a topic, as one record.
    Produce(ProduceArguments),
    /// Print the records of a topic.
    Consume(ConsumeArguments),
    /// List, describe, alter, reset and delete consumer groups.
    Group(GroupArguments),
    /// List and abort open transactions.
    Transaction(TransactionArguments),
    /// Append to, read, follow, list, describe and delete event streams.
    Stream(StreamArguments),
    /// List and describe persistent subscriptions, and replay their parked messages.
    Subscription(SubscriptionArguments),
    /// List categories of streams.
    Category(CategoryArguments),
    /// Run SQL interactively, from the command line or from a file.
    Sql(SqlArguments),
    /// Load CSV, JSON or Parquet files into a table.
    Load(LoadArguments),
    /// List, describe and delete tables.
    Table(TableArguments),
    /// List, describe and delete plain and materialized views.
    View(ViewArguments),
    /// Inspect and control sources, which copy data from other systems into Daybook.
    Source(SourceArguments),
    /// Inspect and control sinks, which write tables and views to other systems.
    Sink(SinkArguments),
    /// List, describe and delete connections: the saved addresses and credentials for sources and sinks.
    Connection(ConnectionArguments),
    /// Remove the data of people from topics, views, sinks and the bucket.
    Erase(EraseArguments),
    /// List, describe and export the erasures that `daybook erase` has started.
    Erasure(ErasureArguments),
    /// Show what `apply` would create, replace, build and drop. It changes nothing.
    Plan(FolderArguments),
    /// Make the definitions of the server equal to those in a folder of SQL files.
    Apply(ApplyArguments),
    /// Run the tests of such a folder, each on a temporary server. Exits with 1 if one fails.
    Test(TestArguments),
    /// Print all definitions, users and rights as SQL, or write the definitions to a folder for `apply`.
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
    /// Print all help pages as JSON. Only `docs/generate` uses this.
    #[command(hide = true)]
    HelpJson,
}
