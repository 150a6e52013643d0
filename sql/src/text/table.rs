//! The columns of a table of text files: joined by name, with detected or declared types.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use datafusion::common::{Result, plan_datafusion_err, plan_err};
use marline_reader::chooser::{Chooser, Circumstances};
use marline_reader::kind::Kind;
use marline_reader::meaning::Meaning;
use marline_reader::naming;
use marline_reader::options::Format;
use marline_reader::profile::Profile;
use marline_reader::records::Structure;
use marline_reader::survey::Survey;

use super::column::NewKeys;
use super::decoder::{Decoder, TextFile};
use super::scan::TextTable;
use super::surveys::survey;
use super::types;
use crate::files::{self, Found};
use crate::misfit::Tables;
use crate::partitions::Constants;
use crate::schema::fold;
use crate::source::Source;
use crate::syntax::mentions::Mentions;
use crate::zone;

/// Rows of each file that decide the types at first.
const SAMPLE_ROWS: u64 = 1000;
/// What `DESCRIBE` adds then.
const SAMPLED: &str = "; types from the first rows";

/// What a table is made of.
pub struct Inputs<'a> {
    pub files: &'a [Found],
    pub format: Format,
    pub source: &'a Source,
    /// All columns, if they are declared.
    pub columns: Option<SchemaRef>,
    /// Types of some columns.
    pub types: Option<SchemaRef>,
    pub mentions: &'a Mentions,
    /// The table, as a set.
    pub id: Tables,
}

/// What was detected about a table.
#[derive(Default)]
pub struct Detection {
    /// How the first file is read.
    pub layout: String,
    /// A remark, which may be empty, on each column whose type is detected.
    pub notes: HashMap<String, String>,
    /// The columns whose times are instants in UTC, although their type has no zone.
    pub instants: HashSet<String>,
    /// The table if its types follow from a sample.
    pub sampled: Tables,
    /// Whether later rows could add a column.
    pub may_lack_columns: bool,
    /// Whether later rows could add a type or a field to a column that the query names.
    pub lacks_types: bool,
}

/// The table. `is_exact`: its types follow from all rows.
///
/// # Errors
/// A file cannot be read, has malformed rows, is ambiguous, or does not have the columns.
pub async fn table(inputs: &Inputs<'_>, mut is_exact: bool) -> Result<(TextTable, Detection)> {
    let Inputs {
        files,
        format,
        source,
        mentions,
        ..
    } = *inputs;
    let mut options = source.options.clone();
    loop {
        let surveys = survey_all(inputs, is_exact).await?;
        is_exact = format == Format::Lines || surveys.iter().all(|it| it.is_complete);
        let columns = Columns::join(inputs, &surveys)?;
        let chooser = Chooser::new(
            &options,
            circumstances(inputs, &surveys, is_exact),
            &columns.all,
        );
        let Types {
            fields,
            kinds,
            meanings,
            notes,
            ambiguity,
            is_tentative,
        } = choose_types(inputs, &columns, &chooser)?;
        if !is_exact && (is_tentative || ambiguity.is_some()) {
            is_exact = true;
            continue;
        } else if let Some(reason) = ambiguity {
            return plan_err!("{}: {reason}", files[0].name);
        }
        options.labels.clone_from(&mentions.labels);
        let is_detected = !is_exact && inputs.columns.is_none();
        let is_needed = |(field, kind): (&Field, &Kind)| {
            kind.is_incomplete() && mentions.is_named(field.name())
        };
        let detected = Vec::from_iter(fields.iter().map(|it| notes.contains_key(it.name())));
        let detection = Detection {
            layout: surveys[0].layout.describe() + if is_detected { SAMPLED } else { "" },
            instants: zone::with_offsets(&columns.all)
                .filter(|it| notes.contains_key(it))
                .collect(),
            notes,
            sampled: if is_detected { inputs.id } else { 0 },
            may_lack_columns: format == Format::Json,
            lacks_types: fields.iter().zip(&kinds).any(is_needed),
        };
        let constants = Constants::new(files, source, mentions, &fields, inputs.columns.is_some());
        let decoder = Decoder {
            schema: Arc::new(Schema::new([fields, constants.fields.clone()].concat())),
            kinds,
            is_detected: detected,
            has_offsets: columns.all.iter().map(|it| it.1.has_offsets).collect(),
            columns: Vec::new(),
            is_whole: columns.is_whole,
            new_keys: match (is_detected, mentions.has_wildcard) {
                (false, _) => (NewKeys::Match, NewKeys::Match),
                (true, true) => (NewKeys::Reject, NewKeys::Reject),
                (true, false) => (NewKeys::RejectSimilar, NewKeys::Reject),
            },
            sampled: if is_exact { 0 } else { inputs.id },
            options,
        };
        return Ok((
            assemble(decoder, files, &surveys, columns.cells, meanings, constants),
            detection,
        ));
    }
}

async fn survey_all(inputs: &Inputs<'_>, is_exact: bool) -> Result<Vec<Arc<Survey>>> {
    let options = &inputs.source.options;
    let rows = match (inputs.format, is_exact || options.ignores_errors) {
        (Format::Lines, _) => SAMPLE_ROWS,
        (_, true) => u64::MAX,
        (_, false) => inputs.source.sample_rows.unwrap_or(SAMPLE_ROWS),
    };
    let mut surveys = Vec::new();
    for Found { file, .. } in inputs.files {
        let found = survey(file, inputs.format, options, rows).await;
        surveys.push(found.map_err(|cause| files::error(&file.path, cause))?);
    }
    Ok(surveys)
}

fn circumstances(inputs: &Inputs, surveys: &[Arc<Survey>], is_exact: bool) -> Circumstances {
    let delimiter = |survey: &Arc<Survey>| match &survey.layout.structure {
        Structure::Csv(table) => Some(table.dialect.delimiter),
        _ => None,
    };
    Circumstances {
        format: inputs.format,
        delimiters: surveys.iter().filter_map(delimiter).collect(),
        sampled: if is_exact { 0 } else { inputs.id },
        name: inputs.files[0].name.clone(),
    }
}

fn assemble(
    decoder: Decoder,
    files: &[Found],
    surveys: &[Arc<Survey>],
    cells: Vec<Vec<Option<usize>>>,
    meanings: Vec<Meaning>,
    constants: Constants,
) -> TextTable {
    let files = files
        .iter()
        .zip(surveys)
        .zip(cells.into_iter().zip(constants.values));
    let files = files.map(|((found, survey), (cells, constants))| TextFile {
        file: found.file.clone(),
        layout: survey.layout.clone(),
        is_compressed: survey.is_compressed,
        is_divisible: survey.is_divisible,
        cells,
        constants,
    });
    let (rows, bytes) = surveys.iter().fold((0, 0), |(rows, bytes), it| {
        (rows + it.rows, bytes + it.bytes)
    });
    TextTable {
        decoder,
        files: files.collect(),
        meanings: [meanings, constants.meanings].concat(),
        row_bytes: (bytes / rows.max(1)) as usize + 1,
    }
}

/// The types of the columns of a table.
#[derive(Default)]
struct Types {
    fields: Vec<Field>,
    kinds: Vec<Kind>,
    meanings: Vec<Meaning>,
    notes: HashMap<String, String>,
    /// The error if the table would depend on a guess. Only all rows can confirm it.
    ambiguity: Option<String>,
    /// Whether only all rows can decide the type of a column that the query may read.
    is_tentative: bool,
}

fn choose_types(inputs: &Inputs, columns: &Columns, chooser: &Chooser) -> Result<Types> {
    let given: Vec<_> = inputs
        .columns
        .iter()
        .chain(&inputs.types)
        .flat_map(|it| it.fields().iter())
        .collect();
    let mentions = inputs.mentions;
    let mut all = Types {
        ambiguity: columns
            .misspelling()
            .or_else(|| mentions.find_twins(&columns.all, columns.objects)),
        ..Types::default()
    };
    for (name, profile) in &columns.all {
        let exact = given.iter().find(|it| it.name() == name);
        let declared = exact.or_else(|| given.iter().find(|it| fold(it.name()) == fold(name)));
        let (kind, meaning, field) = match declared.filter(|_| inputs.format != Format::Lines) {
            Some(field) => {
                let kind = types::declare(chooser, name, field.data_type(), profile);
                all.ambiguity = all.ambiguity.or(kind.clone().err());
                (
                    kind.unwrap_or(Kind::Mixed),
                    Meaning::Plain,
                    Field::clone(field).with_name(name),
                )
            }
            None if inputs.source.is_all_text || inputs.format == Format::Lines => (
                Kind::Mixed,
                Meaning::Plain,
                Field::new(name, DataType::Utf8, true),
            ),
            None => {
                let found = chooser.detect(name, profile);
                all.notes.insert(name.clone(), found.note);
                all.is_tentative |=
                    found.is_tentative && (mentions.has_wildcard || mentions.is_named(name));
                let field = Field::new(name, types::data_type(&found.kind), true);
                (found.kind, found.meaning, field)
            }
        };
        all.kinds.push(kind);
        all.meanings.push(meaning);
        all.fields.push(field);
    }
    let mut typed = inputs.types.iter().flat_map(|it| it.fields().iter());
    match typed.find(|it| {
        !all.fields
            .iter()
            .any(|field| fold(field.name()) == fold(it.name()))
    }) {
        Some(field) => plan_err!(
            "{} has no column {}, which the option types names",
            inputs.files[0].name,
            field.name()
        ),
        None => Ok(all),
    }
}

/// The columns of all files.
#[derive(Default)]
struct Columns {
    all: Vec<(String, Profile)>,
    /// For each file and column, its position in that file.
    cells: Vec<Vec<Option<usize>>>,
    /// The rows of JSON that were examined.
    objects: u64,
    /// The fields of JSON that are not declared.
    undeclared: Vec<String>,
    /// Whether the rows are values of JSON other than objects.
    is_whole: bool,
}

impl Columns {
    fn join(inputs: &Inputs, surveys: &[Arc<Survey>]) -> Result<Columns> {
        let mut columns = Columns::default();
        let is_other = |it: &Arc<Survey>| {
            it.profile.has_scalars() || it.profile.elements.is_some() || it.profile.is_irregular
        };
        columns.is_whole = inputs.columns.is_none() && surveys.iter().any(is_other);
        if inputs.format == Format::Lines || columns.is_whole {
            let mut profile = Profile::default();
            surveys.iter().for_each(|it| profile.merge(&it.profile));
            columns.all.push((
                if columns.is_whole { "json" } else { "line" }.to_owned(),
                profile,
            ));
            columns.cells = vec![Vec::new(); surveys.len()];
            return Ok(columns);
        }
        let declared = inputs.columns.iter().flat_map(|it| it.fields().iter());
        columns.all = declared
            .map(|it| (it.name().clone(), Profile::default()))
            .collect();
        for (found, survey) in inputs.files.iter().zip(surveys) {
            let added = columns.add(inputs, survey);
            added.map_err(|reason| plan_datafusion_err!("{}: {reason}", found.name))?;
        }
        let width = columns.all.len();
        columns
            .cells
            .iter_mut()
            .for_each(|cells| cells.resize(width, None));
        Ok(columns)
    }

    /// Adds the columns of a file.
    fn add(&mut self, inputs: &Inputs, survey: &Survey) -> Result<(), String> {
        let own = survey.profile.fields.as_ref().map_or(&[][..], |it| &it.all);
        let mut cells = self.match_names(own);
        let (is_csv, has_header) = match &survey.layout.structure {
            Structure::Csv(table) => (!own.is_empty(), table.header.is_some()),
            _ => (false, false),
        };
        let names = || {
            own.iter()
                .map(|it| it.0.as_str())
                .collect::<Vec<_>>()
                .join(", ")
        };
        let missing = cells
            .iter()
            .position(Option::is_none)
            .map(|at| &self.all[at].0);
        let may_rename = inputs.columns.is_some() || !has_header;
        let is_in_order = own.len() == cells.len()
            && cells
                .iter()
                .enumerate()
                .all(|(at, cell)| cell.is_none_or(|it| it == at));
        match missing.filter(|_| is_csv) {
            Some(_) if may_rename && is_in_order => {
                if has_header {
                    naming::check_renaming(
                        own.iter()
                            .zip(&self.all)
                            .map(|(old, new)| [&*old.0, &*new.0])
                            .collect(),
                    )?;
                }
                cells = (0..own.len()).map(Some).collect();
            }
            Some(name) if inputs.columns.is_some() => {
                return Err(format!(
                    "the declared column {name} is not among its columns: {}",
                    names()
                ));
            }
            Some(name)
                if cells.iter().all(Option::is_none) || inputs.source.needs_equal_columns =>
            {
                return Err(format!(
                    "it has other columns than the files before it: {} instead of {name} and others",
                    names()
                ));
            }
            _ => {}
        }
        let mut is_bound = vec![false; own.len()];
        cells.iter().flatten().for_each(|at| is_bound[*at] = true);
        for (at, (name, _)) in own
            .iter()
            .enumerate()
            .filter(|(at, _)| !is_bound[*at] && inputs.columns.is_none())
        {
            if inputs.source.needs_equal_columns && !self.cells.is_empty() {
                return Err(format!(
                    "it has other columns than the files before it: {name} is new"
                ));
            }
            self.all.push((name.clone(), Profile::default()));
            cells.push(Some(at));
        }
        for ((_, profile), cell) in self.all.iter_mut().zip(&cells) {
            cell.iter().for_each(|at| profile.merge(&own[*at].1));
        }
        if inputs.columns.is_some() && !is_csv {
            let unbound = own.iter().zip(&is_bound).filter(|it| !it.1);
            self.undeclared.extend(unbound.map(|it| it.0.0.clone()));
        }
        self.objects += survey.profile.count;
        self.cells.push(cells);
        Ok(())
    }

    /// The error if a declared column is in no row of JSON, and probably misspelt.
    fn misspelling(&self) -> Option<String> {
        let is_absent = |it: &&(String, Profile)| it.1.count == 0;
        let has_none = self.all.iter().all(|it| is_absent(&it));
        self.all.iter().filter(is_absent).find_map(|(name, _)| {
            let similar = self
                .undeclared
                .iter()
                .find(|it| naming::are_spellings(it, name));
            let field = similar.or(self.undeclared.first().filter(|_| has_none))?;
            Some(format!(
                "the declared column {name} is in no row, but the field {field} is"
            ))
        })
    }

    /// For each column, the position of its name among `own`; in another letter case if it is not there.
    fn match_names(&self, own: &[(String, Profile)]) -> Vec<Option<usize>> {
        let mut exact: HashMap<&str, usize> = own.iter().map(|it| it.0.as_str()).zip(0..).collect();
        let cells: Vec<_> = self
            .all
            .iter()
            .map(|(name, _)| exact.remove(name.as_str()))
            .collect();
        let rest = own
            .iter()
            .enumerate()
            .rev()
            .filter(|(_, it)| exact.contains_key(it.0.as_str()));
        let mut folded: HashMap<String, usize> = rest.map(|(at, it)| (fold(&it.0), at)).collect();
        cells
            .into_iter()
            .zip(&self.all)
            .map(|(cell, (name, _))| cell.or_else(|| folded.remove(&fold(name))))
            .collect()
    }
}
