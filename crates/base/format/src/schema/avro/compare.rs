//! Decides whether a reader with one Avro schema can decode the data of a writer with another. The schema registry asks
//! this before it accepts a new version.
//!
//! The rules are those of the section "Schema Resolution" of Avro's specification. For example, an `int` can be read as
//! a `long`, and a field that the writer lacks needs a default.
//!
//! `Search` ends the recursion of types that contain themselves: `begin` returns false for a pair that is being
//! compared, or is known to be compatible. Its `spend` counts work, and fails at a limit, because clients choose the
//! schemas.

use std::collections::{HashMap, HashSet};
use std::mem::discriminant;

use serde_json::Value;

use super::{Field, Shape, Type, TypeId, Types, aliases, full_name, split_name};
use crate::schema::incompatibility::{Incompatibility, Search, Verdict};

pub(crate) fn compare(reader: &Types, writer: &Types) -> Verdict {
    let mut comparison = Comparison { reader, writer, search: Search::default() };
    comparison.reads(reader.root, writer.root)
}

struct Comparison<'t> {
    reader: &'t Types,
    writer: &'t Types,
    search: Search,
}

impl Comparison<'_> {
    fn reads(&mut self, reader: TypeId, writer: TypeId) -> Verdict {
        if !self.search.begin((reader, writer))? {
            return Ok(());
        }
        let verdict = self.shapes(reader, writer);
        self.search.end(verdict)
    }

    fn shapes(&mut self, reader_id: TypeId, writer_id: TypeId) -> Verdict {
        let reader = &self.reader.all[reader_id];
        let writer = &self.writer.all[writer_id];
        self.search.spend(aliases(&reader.attributes).len())?;
        let mismatch =
            |rule| Err(Incompatibility::new(rule, format!("{} cannot be read as {}", writer.name, reader.name)));

        match (&reader.shape, &writer.shape) {
            (_, Shape::Union(branches)) => branches.iter().try_for_each(|branch| self.reads(reader_id, *branch)),
            (Shape::Union(branches), _) => self.any_branch(branches, writer_id),
            (read, written) if discriminant(read) != discriminant(written) => mismatch("TYPE_MISMATCH"),
            (Shape::Primitive, _) if is_promotion(&writer.name, &reader.name) => Ok(()),
            (Shape::Primitive, _) if reader.name != writer.name => mismatch("TYPE_MISMATCH"),
            _ if !names_match(reader, writer) => mismatch("NAME_MISMATCH"),
            (Shape::Array(read), Shape::Array(written)) | (Shape::Map(read), Shape::Map(written)) => {
                self.reads(*read, *written).map_err(|problem| problem.within("[]"))
            }
            (Shape::Fixed(read), Shape::Fixed(written)) if read != written => Err(Incompatibility::new(
                "FIXED_SIZE_MISMATCH",
                format!("{written} bytes cannot be read as {read} bytes"),
            )),
            (Shape::Enum(_), _) if reader.attributes.get("default").is_some_and(Value::is_string) => Ok(()),
            (Shape::Enum(read), Shape::Enum(written)) => self.symbols(read, written),
            (Shape::Record { fields: read, .. }, Shape::Record { fields: written, .. }) => self.fields(read, written),
            _ => Ok(()),
        }
    }

    fn any_branch(&mut self, branches: &[TypeId], writer: TypeId) -> Verdict {
        self.search.spend(branches.len())?;
        let written = &self.writer.all[writer];
        let mut problem =
            Incompatibility::new("MISSING_UNION_BRANCH", format!("the reader's union lacks {}", written.name));

        for branch in branches {
            match self.reads(*branch, writer) {
                Ok(()) => return Ok(()),
                Err(inner) if self.reader.all[*branch].name == written.name => problem = inner,
                Err(_) => {}
            }
        }
        Err(problem)
    }

    fn symbols(&mut self, read: &[String], written: &[String]) -> Verdict {
        self.search.spend(read.len() + written.len())?;
        let known: HashSet<_> = read.iter().collect();

        let Some(missing) = written.iter().find(|symbol| !known.contains(symbol)) else { return Ok(()) };
        let reason = format!("the reader's enum has neither the symbol {missing} nor a default");
        Err(Incompatibility::new("MISSING_ENUM_SYMBOLS", reason))
    }

    fn fields(&mut self, read: &[Field], written: &[Field]) -> Verdict {
        self.search.spend(written.len())?;
        let written: HashMap<_, _> = written.iter().map(|field| (field.name.as_str(), field.of)).collect();

        for field in read {
            let aliases = aliases(&field.attributes);
            self.search.spend(1 + aliases.len())?;

            let mut names = [field.name.as_str()].into_iter().chain(aliases.iter().filter_map(Value::as_str));
            let verdict = match names.find_map(|name| written.get(name)) {
                Some(written) => self.reads(field.of, *written),
                None if field.attributes.contains_key("default") => Ok(()),
                None => Err(Incompatibility::new(
                    "READER_FIELD_MISSING_DEFAULT_VALUE",
                    "the field is not in the data and has no default",
                )),
            };
            verdict.map_err(|problem| problem.within(&field.name))?;
        }
        Ok(())
    }
}

fn is_promotion(written: &str, read: &str) -> bool {
    matches!(
        (written, read),
        ("int", "long")
            | ("int" | "long", "float" | "double")
            | ("float", "double")
            | ("string", "bytes")
            | ("bytes", "string")
    )
}

fn names_match(reader: &Type, writer: &Type) -> bool {
    let (space, simple) = split_name(&reader.name);
    let mut aliases = aliases(&reader.attributes).iter().filter_map(Value::as_str);
    simple == split_name(&writer.name).1 || aliases.any(|alias| full_name(space, alias) == writer.name)
}
