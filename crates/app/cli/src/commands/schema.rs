//! `daybook schema` registers, lists, prints, checks and deletes the schemas of records, through the REST API of the
//! schema registry. A *subject* is a named list of versions of a schema, usually `TOPIC-value`.

use std::path::PathBuf;

use anyhow::{Context, bail, ensure};
use clap::{Args, Subcommand};
use daybook_client::http::Client;
use daybook_client::output::Column::{Number, Text};
use daybook_client::output::{TextTable, counted, print_json, print_line};
use daybook_client::session::Session;
use daybook_registry::SchemaDocument;
use daybook_types::{Schema, SchemaId, SchemaKey, SchemaReference, SchemaType, SchemaVersion};
use serde_json::{Value, json};

#[derive(Debug, Args)]
pub struct SchemaArguments {
    #[command(subcommand)]
    command: SchemaCommand,
}

#[derive(Debug, Subcommand)]
enum SchemaCommand {
    /// Add a schema as the next version of a subject, unless the subject has it.
    Register(Candidate),
    /// List the latest version of each subject, or all versions of one.
    List {
        /// Name of the subject.
        subject: Option<String>,
        /// Include versions that are soft deleted.
        #[arg(long)]
        deleted: bool,
    },
    /// Print a schema.
    Describe {
        /// Name of the subject.
        #[arg(required_unless_present = "id")]
        subject: Option<String>,
        /// The version; by default the latest.
        #[arg(value_name = "VERSION")]
        number: Option<i32>,
        /// Find the schema by the id in a record.
        #[arg(long, conflicts_with = "subject")]
        id: Option<i32>,
    },
    /// Check whether a schema is compatible with a subject. Fails if it is not.
    Check(Candidate),
    /// Delete a subject or one version. Consumers can still fetch the schemas by id.
    Delete(DeleteArguments),
}

#[derive(Debug, Args)]
struct Candidate {
    /// Name of the subject, usually TOPIC-value or TOPIC-key.
    subject: String,
    /// The file with the schema, or - for standard input.
    file: PathBuf,
    /// avro, json or protobuf. By default it follows from the extension: .avsc, .json or .proto.
    #[arg(long = "type", value_name = "TYPE", value_parser = parse_type)]
    schema_type: Option<SchemaType>,
    /// A type, $ref or import that another subject defines, by default in its latest version.
    #[arg(long = "reference", value_name = "NAME=SUBJECT[:VERSION]", value_parser = parse_reference)]
    references: Vec<SchemaReference>,
}

#[derive(Debug, Args)]
struct DeleteArguments {
    /// Name of the subject.
    subject: String,
    /// The version; by default all.
    #[arg(value_name = "VERSION")]
    number: Option<i32>,
    /// After a soft deletion, also make the schemas unavailable by id.
    #[arg(long)]
    permanent: bool,
    /// Delete even if retained records may need the schemas.
    #[arg(long, requires = "permanent")]
    force: bool,
}

pub fn run(session: &Session, arguments: SchemaArguments) -> anyhow::Result<()> {
    let client = Client::new(session)?;
    match arguments.command {
        SchemaCommand::Register(candidate) => {
            let subject = &candidate.subject;
            let id = client.wait(client.registry.register(subject, &candidate.read()?))?;
            if session.is_json {
                print_json(&json!({ "subject": subject, "id": id }))
            } else {
                print_line(&format!("{subject}: registered with id {id}"))
            }
        }
        SchemaCommand::List { subject, deleted } => list(session, &client, subject, deleted),
        SchemaCommand::Describe { subject, number, id } => {
            let key = match (id, subject.unwrap_or_default(), number) {
                (Some(id), ..) => SchemaKey::Id(SchemaId(id)),
                (None, subject, Some(number)) => SchemaKey::Version(subject, SchemaVersion(number)),
                (None, subject, None) => SchemaKey::Latest(subject),
            };
            let document = client.wait(client.registry.document(&key))?;
            if session.is_json { print_json(&document) } else { print_line(document.schema.trim_end()) }
        }
        SchemaCommand::Check(candidate) => check(session, &client, &candidate),
        SchemaCommand::Delete(arguments) => delete(session, &client, &arguments),
    }
}

fn list(session: &Session, client: &Client, subject: Option<String>, deleted: bool) -> anyhow::Result<()> {
    let mut documents = client.wait(client.registry.list(subject.as_deref(), deleted))?;
    if let Some(name) = &subject {
        documents.retain(|document| document.subject == subject);
        ensure!(!documents.is_empty(), "subject {name:?} does not exist; `daybook schema list` shows the subjects");
    }
    if session.is_json {
        return print_json(&documents);
    }

    let mut table = TextTable::new(&[Text("SUBJECT"), Number("VERSION"), Number("ID"), Text("TYPE")]);
    for SchemaDocument { subject, version, id, schema_type, .. } in documents {
        let version = version.map(|version| version.to_string());
        let id = id.map(|id| id.to_string());
        table.row([subject, version, id, schema_type].map(Option::unwrap_or_default));
    }
    table.print()
}

fn check(session: &Session, client: &Client, candidate: &Candidate) -> anyhow::Result<()> {
    let subject = &candidate.subject;
    let answer = client.wait(client.registry.check(subject, &candidate.read()?))?;
    if session.is_json {
        print_json(&answer)?;
    }

    let problems: Vec<_> = answer["messages"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    ensure!(answer["is_compatible"] == true, "the schema is incompatible with {subject}\n  {}", problems.join("\n  "));
    if session.is_json { Ok(()) } else { print_line(&format!("{subject}: compatible")) }
}

fn delete(session: &Session, client: &Client, arguments: &DeleteArguments) -> anyhow::Result<()> {
    let DeleteArguments { subject, number, permanent, force } = arguments;
    let versions = client.wait(client.registry.delete(subject, number.map(SchemaVersion), *permanent, *force))?;

    if session.is_json {
        return print_json(&json!({ "subject": subject, "versions": versions }));
    }
    let how = if *permanent { "permanently" } else { "soft" };
    print_line(&format!("{subject}: {how} deleted {}", counted(versions.len() as u64, "version")))
}

impl Candidate {
    fn read(&self) -> anyhow::Result<Schema> {
        let file = &self.file;
        let schema_type = match (self.schema_type, file.extension().and_then(|extension| extension.to_str())) {
            (Some(given), _) => given,
            (_, Some("avsc")) => SchemaType::Avro,
            (_, Some("json")) => SchemaType::Json,
            (_, Some("proto")) => SchemaType::Protobuf,
            _ => bail!("the type of the schema in {} is not known; add --type avro, json or protobuf", file.display()),
        };

        let text = if file.as_os_str() == "-" {
            std::io::read_to_string(std::io::stdin())
        } else {
            std::fs::read_to_string(file)
        };
        let text = text.with_context(|| format!("cannot read {}", file.display()))?;
        Ok(Schema { references: self.references.clone(), ..Schema::new(schema_type, text) })
    }
}

fn parse_type(name: &str) -> Result<SchemaType, &'static str> {
    SchemaType::from_name(name).ok_or("expected avro, json or protobuf")
}

fn parse_reference(text: &str) -> Result<SchemaReference, &'static str> {
    const LATEST: i32 = -1;
    let (name, target) = text.split_once('=').ok_or("expected NAME=SUBJECT or NAME=SUBJECT:VERSION")?;

    let numbered = target.rsplit_once(':').and_then(|(subject, version)| Some((subject, version.parse().ok()?)));
    let (subject, version) = numbered.unwrap_or((target, LATEST));
    Ok(SchemaReference { name: name.to_owned(), subject: subject.to_owned(), version: SchemaVersion(version) })
}
