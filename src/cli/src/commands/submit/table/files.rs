//! Replaces the placeholders in the paths that a keyed table tracks (docs/reference/files.md).

use super::TableJobs;
use crate::{
    commands::submit::files::{FileArgs, programs_of},
    spec_args::placeholders::{self, has_placeholder, variable_name},
};

impl TableJobs {
    /// A program can need braces in its arguments, but these paths are only for raftq.
    pub fn check_file_placeholders(&self, files: &FileArgs) -> Result<(), String> {
        let columns = &self.table.columns;
        let mut unknown =
            files.inputs.iter().chain(&files.outputs).flat_map(|path| placeholders::unknown_names(path, columns));

        // A table of JSON without rows has no columns to compare.
        match unknown.next().filter(|_| !columns.is_empty()) {
            Some(name) => Err(format!("`{{{name}}}` names no column{}", placeholders::advice(name, columns))),
            None => Ok(()),
        }
    }

    /// A path that consists of an empty cell names no file.
    pub fn fill_files(&self, position: usize, files: &FileArgs) -> Result<FileArgs, String> {
        let row = &self.table.rows[position];
        let fill = |paths: &[String]| -> Result<Vec<String>, String> {
            let mut filled = Vec::new();
            for path in paths {
                let text = self.table.substitute(path, row, str::to_owned, str::to_owned)?;
                filled.extend((text.is_empty() == path.is_empty()).then_some(text));
            }
            Ok(filled)
        };
        Ok(FileArgs { inputs: fill(&files.inputs)?, outputs: fill(&files.outputs)? })
    }

    /// Returns whether the rows can differ in their directory, or in the files that count without being declared.
    pub fn has_varying_programs(&self) -> bool {
        let spec = &self.template.spec;
        let columns = &self.table.columns;
        let variable = |name: &str| match columns.iter().find(|column| variable_name(column) == name) {
            Some(column) => Some(format!("{{{column}}}")),
            None => spec.env.as_ref()?.get(name).cloned(),
        };

        let programs = programs_of(spec.argv.as_deref(), spec.shell.as_deref(), &variable);
        let mut files = programs.iter().chain(&spec.stdin_file).chain(&spec.env_file);
        self.varying_directory.is_some() || files.any(|file| has_placeholder(file, columns))
    }

    pub fn has_log_files(&self) -> bool {
        self.template.spec.stdout_file.is_some() || self.template.spec.stderr_file.is_some()
    }
}
