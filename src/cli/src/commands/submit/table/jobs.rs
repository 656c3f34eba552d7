//! Builds the spec of each row of a table.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use raftq_api::{Inherited, Spec, command_key, inherited, near, whole_key};
use raftq_types::job::Json;
use serde_json::{json, value::RawValue};

use super::{
    Cell, CellValue, Row, Table,
    placeholders::{self, Segment, VARIABLE_PREFIX, is_name_char, shell_text_position, variable_name},
};
use crate::{
    error::CliError,
    parse::input::InputFile,
    spec_args::{
        INDEX_VARIABLE, SpecArgs, SpecTemplate, cwd::resolve_working_dir, expand_index,
        resolve_program::resolve_program,
    },
};

pub struct TableJobs {
    pub template: SpecTemplate,
    table: Table,
    /// The variable of each column.
    variables: Vec<String>,
    /// `--cwd`, if it has a placeholder. The template's absolute path also contains text that the user did not write.
    varying_directory: Option<String>,
    /// Present if the jobs get unique keys.
    keys: Option<KeyContext>,
}

struct KeyContext {
    /// The working directory with all links resolved.
    directory: String,
    inherited: Option<Inherited>,
    /// For each row, the number of earlier rows with the same values.
    repetitions: Vec<u64>,
}

impl TableJobs {
    pub fn read(input: &InputFile, flags: SpecArgs) -> Result<Self, CliError> {
        Self::new(Table::read(input)?, flags)
    }

    pub(super) fn new(table: Table, flags: SpecArgs) -> Result<Self, CliError> {
        let variables = variables(&table.columns)?;
        let directory = resolve_working_dir(flags.cwd())?.resolved;
        let varying_directory = flags.cwd().filter(|cwd| has_placeholder(cwd, &table)).map(str::to_owned);
        let template = SpecTemplate::grouped(flags.into_spec()?, "table");
        let keys = template.spec.unique.is_some().then(|| KeyContext {
            directory,
            inherited: template.environment.as_ref().and_then(|env| inherited(&Json(json!(env).to_string().into()))),
            repetitions: repetitions(&table.rows),
        });
        Ok(Self { template, table, variables, varying_directory, keys })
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
        let (row, index, shared) = (&self.table.rows[position], position as u64 + 1, &self.template.spec);
        let fill = |text: &str| self.substitute(text, row, str::to_owned, str::to_owned);
        let fill_output =
            |path: &str| self.substitute(path, row, |text| expand_index(text, index), |value| value.replace('%', "%%"));
        let mut spec = Spec {
            index: i64::try_from(index).ok(),
            params: Some(self.params(row)),
            name: shared.name.as_deref().map(fill).transpose()?.map(Into::into),
            env_file: shared.env_file.as_deref().map(fill).transpose()?,
            stdin_file: shared.stdin_file.as_deref().map(fill).transpose()?,
            stdout_file: shared.stdout_file.as_deref().map(fill_output).transpose()?,
            stderr_file: shared.stderr_file.as_deref().map(fill_output).transpose()?,
            ..shared.clone()
        };
        let env = spec.env.get_or_insert_default();
        for value in env.values_mut() {
            *value = fill(value)?;
        }
        env.extend(row.cells.iter().map(|cell| (self.variables[cell.column].clone(), cell.value.text().to_owned())));
        env.insert(INDEX_VARIABLE.to_owned(), index.to_string());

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
        if let Some(keys) = &self.keys {
            let resolved = directory.as_ref().map_or(&keys.directory, |directory| &directory.resolved);
            spec.unique = Some(keys.row_key(&spec, position, resolved).into());
        }
        Ok(spec)
    }

    /// Returns hints about the file, and about references to columns that will not work.
    pub fn warnings(&self) -> Vec<String> {
        let spec = &self.template.spec;
        let mut arguments: Vec<&str> = spec.argv.iter().flatten().map(String::as_str).collect();
        let in_argv = spec.argv.as_deref().and_then(shell_text_position).map(|at| arguments.remove(at));
        let paths = [&spec.cwd, &spec.env_file, &spec.stdin_file, &spec.stdout_file, &spec.stderr_file];
        let filled = arguments
            .into_iter()
            .chain(paths.into_iter().flatten().chain(spec.env.iter().flat_map(BTreeMap::values)).map(String::as_str))
            .chain(spec.name.as_deref());
        let labels = spec.groups.iter().chain(&spec.queue).chain(&spec.tenant).map(|label| &**label);
        let fixed = labels.chain(spec.limits.iter().chain(&spec.comment).map(|text| &**text));

        let mut hints: BTreeSet<String> = filled.flat_map(|text| self.unknown_placeholder_warnings(text)).collect();
        hints.extend(spec.shell.as_deref().or(in_argv).into_iter().flat_map(|text| self.shell_warnings(text)));
        hints.extend(fixed.filter(|text| has_placeholder(text, &self.table)).map(|text| {
            format!("`{text}` is used as written, because only the command, --name, --env and paths take placeholders")
        }));
        self.table.warnings.iter().cloned().chain(hints).collect()
    }

    /// Replaces the placeholders in one pass, so that a value is never searched for placeholders.
    fn substitute(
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
                None => Err(format!("the row has no value for `{{{}}}`", self.table.columns[column])),
            },
        };
        placeholders::split(text, &self.table.columns).into_iter().map(fill).collect()
    }

    /// Writes the object by hand, which preserves the order of the columns and the spelling of numbers.
    fn params(&self, row: &Row) -> Box<RawValue> {
        let member = |cell: &Cell| {
            let name = json!(self.table.columns[cell.column]);
            match &cell.value {
                CellValue::Text(text) => format!("{name}:{}", json!(text)),
                CellValue::Json(json) => format!("{name}:{json}"),
            }
        };
        let members: Vec<String> = row.cells.iter().map(member).collect();
        RawValue::from_string(format!("{{{}}}", members.join(","))).expect("each member is valid JSON")
    }

    /// Reports words in braces that name no column. JSON, `{}` and `${HOME}` do not look like placeholders.
    fn unknown_placeholder_warnings(&self, text: &str) -> Vec<String> {
        let columns: Vec<&str> = self.table.columns.iter().map(String::as_str).collect();
        let is_unknown = |(start, name): &(usize, &str)| {
            let is_word = name.starts_with(char::is_alphabetic) && name.chars().all(is_name_char);
            is_word && !text[..*start].ends_with('$') && !columns.contains(name)
        };
        let warning = |(_, name): (usize, &str)| {
            format!(
                "the table has no column `{name}`, so `{{{name}}}` is used as written{}",
                suggestion(name, &columns)
            )
        };
        placeholders::braced_names(text).filter(is_unknown).map(warning).collect()
    }

    /// Reports placeholders in shell text, and variables that belong to no column.
    fn shell_warnings(&self, text: &str) -> Vec<String> {
        let known: Vec<&str> = self.variables.iter().map(String::as_str).collect();
        let used: Vec<&str> =
            text.split(|char| !is_name_char(char)).filter(|word| word.starts_with(VARIABLE_PREFIX)).collect();
        let mut warnings = Vec::new();
        for (column, variable) in self.table.columns.iter().zip(&known) {
            if text.contains(&format!("{{{column}}}")) && !used.contains(variable) {
                warnings.push(format!("`{{{column}}}` is not replaced in shell text; use \"${variable}\" instead"));
            }
        }
        for variable in used.into_iter().filter(|variable| !known.contains(variable)) {
            warnings.push(format!("no column sets the variable `{variable}`{}", suggestion(variable, &known)));
        }
        warnings
    }
}

impl KeyContext {
    /// Returns the complete derived key of a row. A node would complete it with the row's index, so that sorting the
    /// table would run every row again. Instead, the key counts only the identical rows before this one.
    fn row_key(&self, spec: &Spec, position: usize, directory: &str) -> String {
        let first_part = command_key(spec, Some(directory));
        let mut work = Spec { unique: Some(first_part.as_str().into()), ..spec.clone() };
        work.env.get_or_insert_default().insert(INDEX_VARIABLE.to_owned(), self.repetitions[position].to_string());
        // The validation that follows reports an invalid spec.
        work.into_queue().ok().and_then(|work| whole_key(&work, self.inherited)).unwrap_or(first_part)
    }
}

fn has_placeholder(text: &str, table: &Table) -> bool {
    placeholders::split(text, &table.columns).len() > 1
}

fn variables(columns: &[String]) -> Result<Vec<String>, CliError> {
    let variables: Vec<String> = columns.iter().map(|column| variable_name(column)).collect();
    let mut owners = HashMap::new();
    for (variable, column) in variables.iter().zip(columns) {
        if let Some(other) = owners.insert(variable, column) {
            return Err(CliError::usage(format!(
                "cannot use the table: the columns `{other}` and `{column}` both set {variable}; rename one of them"
            )));
        }
    }
    Ok(variables)
}

fn repetitions(rows: &[Row]) -> Vec<u64> {
    let mut counts: HashMap<BTreeMap<usize, &str>, u64> = HashMap::new();
    let mut repetitions = Vec::with_capacity(rows.len());
    for row in rows {
        let count = counts.entry(row.cells.iter().map(|cell| (cell.column, cell.value.text())).collect()).or_default();
        repetitions.push(*count);
        *count += 1;
    }
    repetitions
}

fn suggestion(name: &str, known: &[&str]) -> String {
    let other_case = known.iter().find(|known| known.eq_ignore_ascii_case(name)).map(|known| format!("`{known}`"));
    other_case.or_else(|| near(name, known)).map(|meant| format!("; did you mean {meant}?")).unwrap_or_default()
}
