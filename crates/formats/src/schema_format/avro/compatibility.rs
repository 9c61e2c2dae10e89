//! The specification's schema resolution: whether a reader's schema can read all that a writer's schema can write.
//!
//! A written type selects one branch of a reader's union by its kind and name, as it does when data is read. So no verdict is ever taken
//! back, and the schemas are compatible if every pair of types that meets is. Each pair of named types is queued once, which handles
//! recursive types and keeps chains of them off the stack. Only unnamed types recurse, as deeply as the schema's text nests them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem::discriminant;

use super::error::quoted;
use super::model::{AvroSchema, Field, Kind, Name, Node, NodeId, shorten};
use crate::schema_format::limits::{Budget, INCOMPATIBILITIES_MAX};
use crate::schema_format::schema::{Incompatibility, SchemaError};

/// Bounds the memory. Types of one name in many namespaces can meet in a quadratic number of pairs.
const PAIRS_MAX: usize = 250_000;
const LISTED_SYMBOLS_MAX: usize = 10;

/// The reader's record and field at which two types meet, or `None` outside any record.
type Location<'a> = Option<(&'a Node, &'a Field)>;

pub(super) fn compare(
    reader: &AvroSchema,
    writer: &AvroSchema,
    budget: &mut Budget,
) -> Result<Vec<Incompatibility>, SchemaError> {
    let mut comparison = Comparison {
        readers: &reader.nodes,
        writers: &writer.nodes,
        budget,
        seen: BTreeSet::new(),
        queue: VecDeque::new(),
        found: Vec::new(),
    };
    comparison.types(reader.root, writer.root, None)?;
    while !comparison.is_full()
        && let Some((reader, writer, at)) = comparison.queue.pop_front()
    {
        comparison.definitions(reader, writer, at)?;
    }
    Ok(comparison.found)
}

struct Comparison<'a> {
    readers: &'a [Node],
    writers: &'a [Node],
    budget: &'a mut Budget,
    seen: BTreeSet<(NodeId, NodeId)>,
    queue: VecDeque<(&'a Node, &'a Node, Location<'a>)>,
    found: Vec<Incompatibility>,
}

/// How well a reader's type suits a writer's, the best first.
#[derive(PartialEq, PartialOrd)]
enum Match {
    Exact,
    Alias,
    SimpleName,
    Promotion,
    None,
}

impl<'a> Comparison<'a> {
    fn types(&mut self, reader_id: NodeId, writer_id: NodeId, at: Location<'a>) -> Result<(), SchemaError> {
        let (reader, writer) = (&self.readers[reader_id], &self.writers[writer_id]);
        self.budget.spend(3)?;
        match (&reader.kind, &writer.kind) {
            _ if self.is_full() => {}
            (_, Kind::Union(branches)) => {
                for &branch in branches {
                    self.types(reader_id, branch, at)?;
                }
            }
            (Kind::Union(branches), _) => match self.select_branch(branches, writer)? {
                Some(branch) => self.types(branch, writer_id, at)?,
                None => {
                    let problem =
                        format!("has no branch in the reader's union for the writer's {}", writer.describe());
                    self.report("MISSING_UNION_BRANCH", at, &problem);
                }
            },
            (Kind::Array(read), Kind::Array(written)) | (Kind::Map(read), Kind::Map(written)) => {
                self.types(*read, *written, at)?
            }
            _ if self.rank(reader, writer)? == Match::None => {
                let (read, written) = (reader.describe(), writer.describe());
                let problem =
                    format!("has {read} in the reader's schema, which cannot read the writer's {written}");
                if discriminant(&reader.kind) == discriminant(&writer.kind) {
                    self.report("NAME_MISMATCH", at, &format!("{problem} without an alias"));
                } else {
                    self.report("TYPE_MISMATCH", at, &problem);
                }
            }
            _ if reader.name.is_some() => {
                self.budget.spend(20)?;
                if self.seen.insert((reader_id, writer_id)) {
                    self.queue.push_back((reader, writer, at));
                }
                if self.seen.len() > PAIRS_MAX {
                    return Err(SchemaError::LimitExceeded(format!(
                        "comparing the schemas exceeds the limit of {PAIRS_MAX} pairs of named types"
                    )));
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn select_branch(&mut self, branches: &[NodeId], writer: &Node) -> Result<Option<NodeId>, SchemaError> {
        let (mut best, mut selected) = (Match::None, None);
        for &branch in branches {
            match self.rank(&self.readers[branch], writer)? {
                Match::Exact => return Ok(Some(branch)),
                rank if rank < best => (best, selected) = (rank, Some(branch)),
                _ => {}
            }
        }
        Ok(selected)
    }

    fn rank(&mut self, reader: &Node, writer: &Node) -> Result<Match, SchemaError> {
        let aliases = &reader.attributes.aliases;
        self.budget.spend((2 + aliases.len() as u64) * (1 + writer.tag().len() as u64 / 256))?;
        let has_alias = || {
            let wanted = shorten(writer.tag(), reader.name.as_ref().map_or("", Name::namespace));
            aliases.iter().any(|alias| *alias == wanted)
        };
        Ok(match (&reader.kind, &writer.kind) {
            (Kind::Long, Kind::Int)
            | (Kind::Float, Kind::Int | Kind::Long)
            | (Kind::Double, Kind::Int | Kind::Long | Kind::Float)
            | (Kind::String, Kind::Bytes)
            | (Kind::Bytes, Kind::String) => Match::Promotion,
            (read, written) if discriminant(read) != discriminant(written) => Match::None,
            _ if reader.tag() == writer.tag() => Match::Exact,
            _ if !aliases.is_empty() && has_alias() => Match::Alias,
            _ if reader.name.as_ref().map(Name::simple) == writer.name.as_ref().map(Name::simple) => {
                Match::SimpleName
            }
            _ => Match::None,
        })
    }

    fn definitions(&mut self, reader: &'a Node, writer: &Node, at: Location<'a>) -> Result<(), SchemaError> {
        match (&reader.kind, &writer.kind) {
            (Kind::Fixed(read), Kind::Fixed(written)) if read != written => {
                let problem = format!(
                    "has {} of {read} bytes in the reader's schema, and of {written} in the writer's",
                    reader.describe()
                );
                self.report("FIXED_SIZE_MISMATCH", at, &problem);
            }
            (Kind::Enum { symbols, default }, Kind::Enum { symbols: written, .. }) => {
                self.budget.spend(symbols.iter().chain(written).map(|symbol| lookup_steps(symbol)).sum())?;
                let known: BTreeSet<&str> = symbols.iter().map(String::as_str).collect();
                if default.as_deref().is_some_and(|default| known.contains(default)) {
                    return Ok(());
                }
                let mut missing = written.iter().filter(|symbol| !known.contains(symbol.as_str()));
                let mut listed: Vec<_> =
                    missing.by_ref().take(LISTED_SYMBOLS_MAX).map(|it| quoted(it)).collect();
                listed.extend(missing.next().map(|_| "…".to_owned()));
                if !listed.is_empty() {
                    let (read, listed) = (reader.describe(), listed.join(", "));
                    let problem = format!(
                        "has {read} in the reader's schema, which has no default and lacks the writer's {listed}"
                    );
                    self.report("MISSING_ENUM_SYMBOLS", at, &problem);
                }
            }
            (Kind::Record { fields, .. }, Kind::Record { fields: written, .. }) => {
                self.fields(reader, fields, written)?
            }
            _ => {}
        }
        Ok(())
    }

    fn fields(
        &mut self,
        record: &'a Node,
        fields: &'a [Field],
        written: &[Field],
    ) -> Result<(), SchemaError> {
        let mut written_types = BTreeMap::new();
        for field in written {
            self.budget.spend(lookup_steps(&field.name))?;
            written_types.insert(&field.name, field.node);
        }
        for field in fields {
            let at = Some((record, field));
            let names = std::iter::once(&field.name).chain(&field.attributes.aliases);
            self.budget.spend(names.clone().map(|name| lookup_steps(name)).sum())?;
            // If the writer has the field under several of its names, libraries differ in which one they read.
            let mut is_written = false;
            for written_type in names.filter_map(|name| written_types.get(name)) {
                is_written = true;
                self.types(field.node, *written_type, at)?;
            }
            if !is_written && field.default.is_none() {
                let problem = "has no default value in the reader's schema and is missing from the writer's";
                self.report("READER_FIELD_MISSING_DEFAULT_VALUE", at, problem);
            }
        }
        Ok(())
    }

    fn is_full(&self) -> bool {
        self.found.len() == INCOMPATIBILITIES_MAX
    }

    fn report(&mut self, kind: &'static str, at: Location<'_>, problem: &str) {
        let description = match at {
            _ if self.is_full() => return,
            Some((record, field)) => {
                format!("The field {} of {} {problem}", quoted(&field.name), record.describe())
            }
            None => format!("The top-level type {problem}"),
        };
        self.found.push(Incompatibility { kind, description });
    }
}

fn lookup_steps(name: &str) -> u64 {
    15 + name.len() as u64 / 16
}
