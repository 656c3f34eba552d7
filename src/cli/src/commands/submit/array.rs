//! `--array`: the indexes of an array.

use std::str::FromStr;

use raftq_api::Spec;

use crate::{
    error::CliError,
    spec_args::{INDEX_VARIABLE, SpecTemplate, command_mentions},
};

/// Bounds the memory for the indexes and for the IDs of the jobs.
const INDEXES_MAX: u64 = 1_000_000;
/// The index of an array job in Slurm, LSF, PBS and Grid Engine.
const FOREIGN_INDEXES: [&str; 4] = ["SLURM_ARRAY_TASK_ID", "LSB_JOBINDEX", "PBS_ARRAY_INDEX", "SGE_TASK_ID"];

/// Distinct indexes in ascending order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArrayIndexes(pub Vec<u64>);

impl FromStr for ArrayIndexes {
    type Err = String;

    /// Parses Slurm's syntax: `1-1000`, `0-99:10` or `1,5,10-19`.
    fn from_str(text: &str) -> Result<Self, String> {
        let invalid = |expected: &str| format!("invalid array '{text}': expected {expected}");
        if text.contains('%') {
            return Err(invalid("only indexes; to limit how many jobs run concurrently, use --limit NAME:MAX"));
        }

        let mut indexes = Vec::new();
        for part in text.split(',') {
            if part.contains(':') && !part.contains('-') {
                return Err(invalid("a range before the step; write a range as 1-100, or with a step as 0-99:10"));
            }
            let (first, last, step) = parse_range(part)
                .ok_or_else(|| invalid("indexes or ascending ranges, such as 1-1000, 0-99:10 or 1,5,10-19"))?;
            if (last - first) / step >= INDEXES_MAX - indexes.len() as u64 {
                return Err(invalid(&format!("at most {INDEXES_MAX} indexes; submit several smaller arrays")));
            }
            indexes.extend((0..=(last - first) / step).map(|position| first + position * step));
        }

        indexes.sort_unstable();
        indexes.dedup();
        Ok(Self(indexes))
    }
}

/// Rejects `{index}` and the variables of other batch systems, with which all jobs would do the same work.
pub fn template(spec: Spec) -> Result<SpecTemplate, CliError> {
    let paths = [&spec.shell, &spec.stdout_file, &spec.stderr_file].into_iter().flatten();
    let has_index = |text: &String| text.match_indices("{index}").any(|(at, _)| !text[..at].ends_with(['$', '\\']));
    if spec.argv.iter().flatten().chain(paths).any(has_index) {
        return Err(CliError::usage(
            r"an array does not replace `{index}`; write $RAFTQ_INDEX in --shell, %a in --stdout and --stderr, or \{index} in --shell for literal braces",
        ));
    }
    if let Some(name) = FOREIGN_INDEXES.into_iter().find(|name| command_mentions(&spec, name))
        && !command_mentions(&spec, INDEX_VARIABLE)
    {
        return Err(CliError::usage(format!(
            "the command reads {name}, which an array does not set; read {INDEX_VARIABLE} instead, or use \
             --shell '{name}=${INDEX_VARIABLE} ./job.sh'"
        )));
    }
    Ok(SpecTemplate::grouped(spec, "array"))
}

/// Returns the first index, the last index and the step.
fn parse_range(text: &str) -> Option<(u64, u64, u64)> {
    let (range, step) = text.split_once(':').unwrap_or((text, "1"));
    let (first, last) = range.split_once('-').unwrap_or((range, range));
    let first = first.trim().parse().ok()?;
    let last = last.trim().parse().ok()?;
    let step = step.trim().parse().ok()?;
    (first <= last && step > 0).then_some((first, last, step))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_array_sorts_and_deduplicates_indexes() {
        for (text, indexes) in [("7", vec![7]), ("0-9:4", vec![0, 4, 8]), ("5, 1 - 3,2", vec![1, 2, 3, 5])] {
            assert_eq!(text.parse(), Ok(ArrayIndexes(indexes)), "{text}");
        }
        assert_eq!("1-1000000".parse().map(|ArrayIndexes(indexes)| indexes.len()), Ok(1_000_000));
    }

    #[test]
    fn use_placeholder_for_index_fails() {
        let spec = |text: &str| Spec { shell: Some(text.into()), ..Spec::default() };
        assert!(template(spec("touch out/{index}")).is_err());
        assert!(template(spec("index=1; touch out/${index}")).is_ok());
    }

    #[test]
    fn parse_invalid_or_huge_array_fails() {
        for text in [
            "",
            "a",
            "5-1",
            "-1",
            "1-",
            "1-5:0",
            "1,,2",
            "1:100",
            "1 2",
            "1-9%2",
            "0-18446744073709551615",
            "1-1000000,0",
        ] {
            assert!(text.parse::<ArrayIndexes>().is_err(), "{text}");
        }
    }
}
