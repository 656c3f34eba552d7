//! Rejects a command that would not receive the values that its author meant.

use super::TableJobs;
use crate::spec_args::{
    INDEX_VARIABLE, command_mentions,
    placeholders::{self, has_placeholder, variable_name},
};

impl TableJobs {
    pub(super) fn check_references(&self) -> Result<(), String> {
        // A table of JSON without rows has no columns to compare.
        if self.table.columns.is_empty() {
            return Ok(());
        }
        let code = self.template.spec.argv.as_deref().filter(|argv| placeholders::takes_braces(argv));
        for text in self.filled_texts() {
            let is_code = code.is_some_and(|argv| argv.iter().any(|word| word == text));
            let check = if is_code { placeholders::check_spelling } else { placeholders::check_names };
            check(text, &self.table.columns)?;
        }
        self.check_shell_text()?;
        self.check_labels()?;
        self.check_short_rows()
    }

    /// A keyed row keeps its index when it moves, so the variable could be neither a row number nor a stable name.
    pub fn check_index_is_unused(&self) -> Result<(), String> {
        let spec = &self.template.spec;
        if command_mentions(spec, INDEX_VARIABLE)
            && spec.env.as_ref().is_none_or(|env| !env.contains_key(INDEX_VARIABLE))
        {
            return Err(format!(
                "cannot use --key: the command reads {INDEX_VARIABLE}, which a row with a key lacks; use a column \
                 instead, or set the variable with -e '{INDEX_VARIABLE}={{COLUMN}}'"
            ));
        }
        Ok(())
    }

    fn check_shell_text(&self) -> Result<(), String> {
        let Some(text) = self.shell_text() else { return Ok(()) };
        let spec = &self.template.spec;
        let columns = &self.table.columns;

        placeholders::check_shell_names(text, columns)?;
        // The placeholders of `--shell` have been replaced.
        if spec.shell.is_none() {
            placeholders::check_no_placeholder(text, columns)?;
        }

        let mut known: Vec<String> = columns.iter().map(|column| variable_name(column)).collect();
        known.extend(spec.env.iter().flatten().map(|(name, _)| name.clone()));
        // The job may inherit a variable such as `HOME`, or read any variable from its file.
        let is_unset =
            |name: &&String| spec.env_file.is_none() && !known.contains(name) && std::env::var_os(name).is_none();
        columns.iter().filter(is_unset).try_for_each(|column| placeholders::check_no_bare_variable(text, column))?;
        placeholders::check_variables(text, &known)
    }

    fn check_labels(&self) -> Result<(), String> {
        let spec = &self.template.spec;
        let names = spec.groups.iter().chain(&spec.queue).chain(&spec.tenant).map(|name| &**name);
        let mut labels = names.chain(spec.limits.iter().map(|limit| &**limit));
        match labels.find(|label| has_placeholder(label, &self.table.columns)) {
            Some(label) => Err(format!(
                "all rows would share the name `{label}`, because a group, queue, tenant or limit takes no \
                 placeholders; submit a list with --file to vary them"
            )),
            None => Ok(()),
        }
    }

    /// A command that names no column reads the variables itself, so it can use any of them.
    fn check_short_rows(&self) -> Result<(), String> {
        let columns = &self.table.columns;
        let named: Vec<bool> = columns.iter().map(|column| self.names_column(column)).collect();
        let uses_all = !named.contains(&true);

        for row in &self.table.rows {
            if let Some(column) = row.omitted.iter().find(|column| uses_all || named[**column]) {
                return Err(format!(
                    "line {} has no value for `{}`; for an empty value, end the row with its delimiters",
                    row.line, columns[*column]
                ));
            }
        }
        Ok(())
    }

    fn names_column(&self, column: &String) -> bool {
        let variable = variable_name(column);
        let mut texts = self.filled_texts().chain(self.shell_text());
        texts.any(|text| has_placeholder(text, std::slice::from_ref(column)) || placeholders::has_word(text, &variable))
    }
}
