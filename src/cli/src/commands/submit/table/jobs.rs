//! Builds the spec of each row of a table.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use raftq_api::{Inherited, JobId, Spec, command_key, text_digest, whole_key};
use serde_json::{json, value::RawValue};

use super::{Cell, CellValue, Row, Table};
use crate::{
    commands::submit::{
        keyed::KeyArgs,
        list_plan::environment_digest,
        session_keys::{SessionKeys, session_digest},
    },
    context::CliContext,
    error::CliError,
    parse::input::InputFile,
    spec_args::{
        INDEX_VARIABLE, RowRequest, SpecArgs, SpecTemplate,
        cwd::resolve_working_dir,
        expand_index,
        placeholders::{self, Segment, VARIABLE_PREFIX, has_placeholder, shell_text_position, variable_name},
        resolve_program::resolve_program,
        shell_text::reference_columns,
    },
};

/// The number of columns that an error lists.
const COLUMNS_LISTED_MAX: usize = 10;

pub struct TableJobs {
    pub template: SpecTemplate,
    pub(super) table: Table,
    /// The index of each row, and the number of earlier rows with the same values.
    pub(super) identities: Vec<RowIdentity>,
    /// One entry per row with `--key`, and otherwise none.
    pub(super) keyed: Vec<KeyedRow>,
    requests: Vec<RowRequest>,
    /// `--cwd`, if it has a placeholder. The template's absolute path also contains text that the user did not write.
    pub(super) varying_directory: Option<String>,
    /// Present if the jobs get unique keys.
    keys: Option<KeyContext>,
    /// The rows whose jobs have keys from an earlier release.
    pub(super) session_keys: SessionKeys,
}

/// What distinguishes a row besides its values.
#[derive(Clone, Copy)]
pub(super) struct RowIdentity {
    pub index: u64,
    pub repetition: u64,
}

pub(super) struct KeyedRow {
    pub unique: Arc<str>,
    /// The member that has already done this revision's work. The row is then not sent.
    pub finished_job: Option<JobId>,
}

struct KeyContext {
    /// The working directory with all links resolved.
    directory: String,
    inherited: Option<Inherited>,
    session_inherited: Option<Inherited>,
}

impl TableJobs {
    pub fn read(input: &InputFile, flags: SpecArgs) -> Result<Self, CliError> {
        Self::new(Table::read(input)?, flags)
    }

    pub(super) fn new(table: Table, flags: SpecArgs) -> Result<Self, CliError> {
        check_variables(&table.columns)?;
        let directory = resolve_working_dir(flags.cwd())?.resolved;
        let varying_directory = flags.cwd().filter(|cwd| has_placeholder(cwd, &table.columns)).map(str::to_owned);
        let (spec, requests) = flags.into_table_spec()?;
        let mut template = SpecTemplate::grouped(spec, "table");
        if let Some(text) = &mut template.spec.shell {
            *text = reference_columns(text, &table.columns).map_err(CliError::usage)?;
        }

        let keys = template.spec.unique.is_some().then(|| KeyContext {
            directory,
            inherited: template.environment.as_ref().and_then(environment_digest),
            session_inherited: template.environment.as_ref().and_then(session_digest),
        });
        let jobs = Self {
            template,
            identities: identities(&table),
            table,
            keyed: Vec::new(),
            requests,
            varying_directory,
            keys,
            session_keys: SessionKeys::new(),
        };
        jobs.check_placeholders()?;
        jobs.check_references().map_err(|cause| CliError::usage(format!("cannot use the table: {cause}")))?;
        Ok(jobs)
    }

    /// Blank input usually means that the program that wrote it has failed. With keys, it could prune every row. A
    /// pipe has no name that tells its format, so it can also be JSON Lines without rows.
    pub fn check_not_blank(&self, context: &CliContext, input: &InputFile, keys: &KeyArgs) -> Result<(), CliError> {
        if !self.table.is_blank {
            return Ok(());
        }

        let mistake = CliError::usage(
            "the table is empty; a table without rows needs its column names, or a file name that ends in .jsonl",
        );
        if keys.is_keyed() || input.is_named_file() { Err(mistake) } else { context.warn_or_fail(mistake) }
    }

    pub fn count(&self) -> usize {
        self.table.rows.len()
    }

    /// Returns the line on which the row at this position starts.
    pub fn line(&self, position: usize) -> u64 {
        self.table.rows[position].line
    }

    /// Returns the spec of the row at this position. Fails if the row lacks a value that a placeholder requires.
    pub fn spec(&self, position: usize) -> Result<Spec, String> {
        let mut spec = self.build_spec(position, self.keys.as_ref().and_then(|keys| keys.inherited))?;
        if let Some(row) = self.keyed.get(position) {
            spec.unique = Some(row.unique.clone());
        } else if let Some(key) = spec.unique.as_ref().and_then(|key| self.session_keys.get(key)) {
            spec.unique = Some(key.clone());
        }
        Ok(spec)
    }

    /// Returns the rows' keys from before 0.14.0, if those differ.
    pub(super) fn possible_session_keys(&self) -> SessionKeys {
        let Some(KeyContext { inherited, session_inherited: Some(session), .. }) = self.keys else {
            return SessionKeys::new();
        };
        let key = |position, digest| self.build_spec(position, digest).ok()?.unique;
        (0..self.count()).filter_map(|at| key(at, inherited).zip(key(at, Some(session)))).collect()
    }

    /// Returns the job of a row that does not have to be sent.
    pub fn finished_job(&self, position: usize) -> Option<JobId> {
        self.keyed.get(position)?.finished_job
    }

    /// Identifies what all rows run. Like a derived unique key, it excludes settings such as limits and priority.
    pub(super) fn command_digest(&self) -> String {
        let spec = &self.template.spec;
        let context = self.keys.as_ref().map(|keys| (&keys.directory, keys.inherited));
        let files = [&spec.env_file, &spec.stdin_file, &spec.stdout_file, &spec.stderr_file];

        // Finished rows without dependencies are not sent, so only the revision shows that the last one was removed.
        text_digest(&(&spec.argv, &spec.shell, &spec.env, &spec.run_as, files, context, spec.depends.is_empty()))
    }

    fn build_spec(&self, position: usize, inherited: Option<Inherited>) -> Result<Spec, String> {
        let table = &self.table;
        let row = &table.rows[position];
        let identity = self.identities[position];
        let index = identity.index;
        let shared = &self.template.spec;
        let fill = |text: &str| table.substitute(text, row, str::to_owned, str::to_owned);
        // Output paths expand `%` patterns, which must not apply to a value from the table.
        let fill_output = |path: &str| {
            table.substitute(path, row, |text| expand_index(text, index), |value| value.replace('%', "%%"))
        };

        let mut spec = Spec {
            index: i64::try_from(index).ok(),
            params: Some(table.params(row)),
            name: shared.name.as_deref().map(fill).transpose()?.map(Into::into),
            env_file: shared.env_file.as_deref().map(fill).transpose()?,
            stdin_file: shared.stdin_file.as_deref().map(fill).transpose()?,
            stdout_file: shared.stdout_file.as_deref().map(fill_output).transpose()?,
            stderr_file: shared.stderr_file.as_deref().map(fill_output).transpose()?,
            ..shared.clone()
        };

        for request in &self.requests {
            request.parse(&fill(&request.template)?)?.apply(&mut spec);
        }

        let env = spec.env.get_or_insert_default();
        for value in env.values_mut() {
            *value = fill(value)?;
        }
        env.extend(
            row.cells.iter().map(|cell| (variable_name(&table.columns[cell.column]), cell.value.text().to_owned())),
        );
        if self.keyed.is_empty() {
            env.insert(INDEX_VARIABLE.to_owned(), index.to_string());
        }

        let directory = self.varying_directory.as_deref().map(fill).transpose()?;
        let directory = directory.map(|cwd| resolve_working_dir(Some(&cwd))).transpose();
        let directory = directory.map_err(|failure| failure.to_string())?;
        if let Some(directory) = &directory {
            spec.cwd = Some(directory.path.clone());
        }

        if let Some(argv) = &shared.argv {
            let shell_text = shell_text_position(argv);
            let fill_argument =
                |(at, word): (usize, &String)| if Some(at) == shell_text { Ok(word.clone()) } else { fill(word) };
            let filled = argv.iter().enumerate().map(fill_argument).collect::<Result<Vec<_>, _>>()?;
            // The template's program was already looked up.
            let is_same_program = directory.is_none() && filled.first() == argv.first();
            let cwd = spec.cwd.as_deref().unwrap_or_default();
            spec.argv = Some(if is_same_program { filled } else { resolve_program(filled, cwd) });
        }

        if let Some(keys) = self.keys.as_ref().filter(|_| self.keyed.is_empty()) {
            let resolved = directory.as_ref().map_or(&keys.directory, |directory| &directory.resolved);
            spec.unique = Some(row_key(&spec, identity.repetition, resolved, inherited).into());
        }
        Ok(spec)
    }

    /// Returns hints about the file.
    pub fn warnings(&self) -> &[String] {
        &self.table.warnings
    }

    /// Rejects a command that has placeholders, but would receive none of the table's values.
    fn check_placeholders(&self) -> Result<(), CliError> {
        let columns = &self.table.columns;
        let uses_table = self.filled_texts().any(|text| has_placeholder(text, columns))
            || self.filled_texts().chain(self.shell_text()).any(|text| text.contains(VARIABLE_PREFIX));
        let unknown = self.filled_texts().flat_map(|text| placeholders::unknown_names(text, columns)).next();
        let Some(name) = unknown.filter(|_| !uses_table && !columns.is_empty()) else { return Ok(()) };

        let listed: Vec<String> = columns.iter().take(COLUMNS_LISTED_MAX).map(|name| format!("`{name}`")).collect();
        let more = if columns.len() > COLUMNS_LISTED_MAX { " and more" } else { "" };
        let hint = if placeholders::suggestion(name, columns).is_empty() {
            "; start the table with a row of column names and use them as in `{file}`"
        } else {
            ""
        };
        let advice = placeholders::advice(name, columns);
        Err(CliError::usage(format!(
            "cannot use the table: `{{{name}}}` matches none of its columns ({}{more}){hint}{advice}",
            listed.join(", ")
        )))
    }

    /// Returns the texts in which placeholders are replaced.
    pub(super) fn filled_texts(&self) -> impl Iterator<Item = &str> {
        let spec = &self.template.spec;
        let shell_text = spec.argv.as_deref().and_then(shell_text_position);
        let arguments = spec.argv.iter().flatten().enumerate().filter(move |(at, _)| Some(*at) != shell_text);
        let paths = [&spec.cwd, &spec.env_file, &spec.stdin_file, &spec.stdout_file, &spec.stderr_file];
        arguments
            .map(|(_, word)| word)
            .chain(paths.into_iter().flatten())
            .chain(spec.env.iter().flat_map(BTreeMap::values))
            .chain(self.requests.iter().map(|request| &request.template))
            .map(String::as_str)
            .chain(spec.name.as_deref())
    }

    pub(super) fn shell_text(&self) -> Option<&str> {
        let spec = &self.template.spec;
        let in_argv = spec.argv.as_deref().and_then(|argv| argv.get(shell_text_position(argv)?));
        spec.shell.as_ref().or(in_argv).map(String::as_str)
    }
}

impl Table {
    /// Returns a row's values by column name.
    pub(super) fn values<'t>(&'t self, row: &'t Row) -> BTreeMap<&'t str, &'t str> {
        row.cells.iter().map(|cell| (self.columns[cell.column].as_str(), cell.value.text())).collect()
    }

    /// Replaces the placeholders in one pass, so that a value is never searched for placeholders.
    pub(super) fn substitute(
        &self,
        text: &str,
        row: &Row,
        map_literal: impl Fn(&str) -> String,
        map_value: impl Fn(&str) -> String,
    ) -> Result<String, String> {
        let fill = |segment: Segment<'_>| match segment {
            Segment::Literal(text) => Ok(map_literal(text)),
            Segment::Column(column) => match row.cells.iter().find(|cell| cell.column == column) {
                Some(cell) => Ok(map_value(cell.value.text())),
                None => Err(format!("the row has no value for `{{{}}}`", self.columns[column])),
            },
        };
        placeholders::split(text, &self.columns).into_iter().map(fill).collect()
    }

    /// Writes the object by hand, which preserves the order of the columns and the spelling of numbers.
    fn params(&self, row: &Row) -> Box<RawValue> {
        let member = |cell: &Cell| {
            let name = json!(self.columns[cell.column]);
            match &cell.value {
                CellValue::Text(text) => format!("{name}:{}", json!(text)),
                CellValue::Json(json) => format!("{name}:{json}"),
            }
        };
        let members: Vec<String> = row.cells.iter().map(member).collect();
        RawValue::from_string(format!("{{{}}}", members.join(","))).expect("each member is valid JSON")
    }
}

/// Returns the complete derived key of a row. A node would complete it with the row's index, so that sorting the
/// table would run every row again. Instead, the key counts only the identical rows before this one.
fn row_key(spec: &Spec, repetition: u64, directory: &str, inherited: Option<Inherited>) -> String {
    let first_part = command_key(spec, Some(directory));
    let mut work = Spec { unique: Some(first_part.as_str().into()), ..spec.clone() };
    work.env.get_or_insert_default().insert(INDEX_VARIABLE.to_owned(), repetition.to_string());
    // The validation that follows reports an invalid spec.
    work.into_queue().ok().and_then(|work| whole_key(&work, inherited)).unwrap_or(first_part)
}

fn check_variables(columns: &[String]) -> Result<(), CliError> {
    let mut owners = HashMap::new();
    for column in columns {
        let variable = variable_name(column);
        if let Some(other) = owners.insert(variable.clone(), column) {
            return Err(CliError::usage(format!(
                "cannot use the table: the columns `{other}` and `{column}` both set {variable}; rename one of them"
            )));
        }
    }
    Ok(())
}

/// Numbers the rows from 1.
fn identities(table: &Table) -> Vec<RowIdentity> {
    let mut counts = HashMap::new();
    let mut identities = Vec::with_capacity(table.rows.len());
    for (index, row) in (1..).zip(&table.rows) {
        let count = counts.entry(table.values(row)).or_default();
        identities.push(RowIdentity { index, repetition: *count });
        *count += 1;
    }
    identities
}
