//! Finds the jobs that write a file, and whether a reader depends on them.
//!
//! A file that an upstream job writes is not compared. Its content at the time of the submission is about to be
//! replaced, and the cluster already runs the dependents of a job that runs again.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque},
    ops::Bound,
    path::Path,
    sync::Arc,
};

use raftq_api::{Depends, JobRef, endpoints::PlanRequest};
use raftq_types::batch::{BatchNames, resolve_position};

use super::{JobFiles, paths::Paths};
use crate::{
    commands::submit::plan::{self, ANY_GROUP, ROWS_PER_REQUEST},
    context::CliContext,
    error::CliError,
};

pub struct Writers<'j> {
    jobs: &'j [JobFiles],
    names: BatchNames<'j>,
    /// The lines in each group.
    members: HashMap<&'j str, Vec<usize>>,
    outputs: ByPath<usize>,
    logs: ByPath<usize>,
    /// The files of the cluster's jobs, with the dependencies that lead to those jobs.
    existing: ByPath<&'j JobRef>,
}

/// The jobs on which one line depends, directly or not. The search goes only as far as the questions require.
pub struct Upstream<'w, 'j> {
    writers: &'w Writers<'j>,
    position: usize,
    pending: VecDeque<usize>,
    lines: HashSet<usize>,
    references: BTreeSet<&'j JobRef>,
    /// How many members of each group the search has reached.
    reached_members: HashMap<&'j str, usize>,
}

struct ByPath<T>(BTreeMap<Arc<str>, Vec<T>>);

impl<'j> Writers<'j> {
    pub async fn read(context: &CliContext, jobs: &'j [JobFiles], paths: &mut Paths) -> Result<Self, CliError> {
        let mut writers = Self::of_lines(jobs);
        if jobs.iter().all(|job| job.inputs.is_empty() && job.programs.is_empty()) {
            return Ok(writers);
        }

        let depends = jobs.iter().flat_map(|job| &job.links.depends);
        let external = depends.filter(|depends| matches!(depends.on, JobRef::Id(_) | JobRef::Group(_)));
        let distinct: BTreeMap<&JobRef, &Depends> = external.map(|depends| (&depends.on, depends)).collect();
        let distinct: Vec<&Depends> = distinct.into_values().collect();

        // Further files cannot matter once every path counts as upstream. That is certain only for a single line,
        // because each line has its own dependencies.
        let mut request = PlanRequest::default();
        if let [job] = jobs {
            request.sought_files.extend(job.inputs.iter().chain(&job.programs).cloned());
        }

        for depends in distinct.chunks(ROWS_PER_REQUEST) {
            request.files_of = depends.iter().copied().cloned().collect();
            let response = plan::send(context, ANY_GROUP, &request).await?;
            for (depends, files) in depends.iter().zip(response.files) {
                files.iter().for_each(|file| writers.existing.add(&paths.resolve(None, file), &depends.on));
            }
        }
        Ok(writers)
    }

    /// Knows only which files are written, and not by whom.
    pub fn of_files(files: impl Iterator<Item = Arc<str>>) -> Self {
        let mut writers = Self::of_lines(&[]);
        files.for_each(|file| writers.logs.add(&file, 0));
        writers
    }

    pub fn upstream_of(&self, position: usize) -> Upstream<'_, 'j> {
        Upstream {
            writers: self,
            position,
            pending: VecDeque::new(),
            lines: HashSet::new(),
            references: BTreeSet::new(),
            reached_members: HashMap::new(),
        }
    }

    pub fn is_written_by(&self, path: &str, position: usize) -> bool {
        self.outputs.covering(path).any(|writer| *writer == position)
    }

    pub fn is_written(&self, path: &str) -> bool {
        self.outputs.0.contains_key(path) || self.logs.0.contains_key(path) || self.existing.0.contains_key(path)
    }

    /// Returns whether this file receives the standard output or error of several commands.
    pub fn is_shared_log(&self, path: &str) -> bool {
        self.logs.0.get(path).is_some_and(|lines| lines.len() > 1)
    }

    /// Returns the last earlier line with this output, unless the job at `position` depends on it.
    pub fn concurrent_writer(&self, path: &str, position: usize) -> Option<u64> {
        let writers = self.outputs.0.get(path)?;
        let earlier = *writers[..writers.partition_point(|writer| *writer < position)].last()?;
        self.jobs[earlier].line.filter(|_| !self.upstream_of(position).has_line(earlier))
    }

    pub fn has_files_in(&self, directory: &str) -> bool {
        self.outputs.inside(directory).chain(self.logs.inside(directory)).next().is_some()
            || self.existing.inside(directory).next().is_some()
    }

    /// Returns whether this line is one of several rows of a table, and has an output in the directory.
    fn is_table_writing_in(&self, directory: &str, position: usize) -> bool {
        matches!(self.jobs, [first, second, ..] if Arc::ptr_eq(&first.links, &second.links))
            && self.jobs[position].outputs.iter().any(|output| Path::new(&**output).starts_with(directory))
    }

    fn of_lines(jobs: &'j [JobFiles]) -> Self {
        let mut writers = Self {
            jobs,
            names: BatchNames::default(),
            members: HashMap::new(),
            outputs: ByPath(BTreeMap::new()),
            logs: ByPath(BTreeMap::new()),
            existing: ByPath(BTreeMap::new()),
        };

        for (position, job) in jobs.iter().enumerate() {
            writers.names.extend(job.links.name.as_deref().map(|name| (name, position)));
            job.links.groups.iter().for_each(|group| writers.members.entry(group).or_default().push(position));
            job.outputs.iter().for_each(|path| writers.outputs.add(path, position));
            job.logs.iter().for_each(|path| writers.logs.add(path, position));
        }
        writers
    }
}

impl Upstream<'_, '_> {
    /// Returns whether an upstream job writes this path, or a directory that contains it.
    pub fn writes(&mut self, path: &str) -> bool {
        let writers = self.writers;
        writers.outputs.covering(path).chain(writers.logs.covering(path)).any(|line| self.has_line(*line))
            || writers.existing.covering(path).any(|on| self.has_reference(on))
    }

    /// Fails if the submission writes an input without an order, because the reader could then see either version.
    pub fn check_other_writers(&mut self, path: &str) -> Result<(), String> {
        let writers = self.writers;
        let position = self.position;

        // The digest of a directory leaves out the outputs in it, so a job can write next to the files that it reads.
        let inside = (!writers.is_table_writing_in(path, position)).then(|| writers.outputs.inside(path));
        let inside = inside.into_iter().flatten().filter(|line| **line != position);
        let mut lines = writers.outputs.covering(path).chain(inside);
        let Some(&writer) = lines.find(|line| !self.has_line(**line)) else { return Ok(()) };

        Err(match writers.jobs[writer].line.filter(|_| writer != position) {
            Some(line) => format!("line {line} writes to it, so add a dependency on that job"),
            None => "the job also writes to it, so separate its outputs from its inputs".to_owned(),
        })
    }

    fn has_line(&mut self, line: usize) -> bool {
        // This common case needs no search through the group's other members.
        let jobs = self.writers.jobs;
        let is_member =
            |depends: &Depends| matches!(&depends.on, JobRef::Group(on) if jobs[line].links.groups.contains(on));
        (line < self.position && jobs[self.position].links.depends.iter().any(is_member))
            || self.search_until(|found| found.lines.contains(&line)) && line != self.position
    }

    fn has_reference(&mut self, on: &JobRef) -> bool {
        self.writers.jobs[self.position].links.depends.iter().any(|depends| depends.on == *on)
            || self.search_until(|found| found.references.contains(on))
    }

    fn search_until(&mut self, is_found: impl Fn(&Self) -> bool) -> bool {
        self.reach(self.position);
        while !is_found(self) {
            let Some(line) = self.pending.pop_front() else { return false };
            self.expand(line);
        }
        true
    }

    fn expand(&mut self, line: usize) {
        let writers = self.writers;
        for depends in &writers.jobs[line].links.depends {
            self.references.insert(&depends.on);
            if let Some(input) = resolve_position(&depends.on, line, &writers.names) {
                self.reach(input);
            }

            // A dependency on a group covers the lines that precede it.
            if let JobRef::Group(group) = &depends.on
                && let Some(members) = writers.members.get(&**group)
            {
                let end = members.partition_point(|member| *member < line);
                let reached = self.reached_members.entry(group).or_default();
                let start = std::mem::replace(reached, end.max(*reached));
                members.iter().take(end).skip(start).for_each(|member| self.reach(*member));
            }
        }
    }

    fn reach(&mut self, line: usize) {
        if self.lines.insert(line) {
            self.pending.push_back(line);
        }
    }
}

impl<T> ByPath<T> {
    fn add(&mut self, path: &Arc<str>, writer: T) {
        self.0.entry(path.clone()).or_default().push(writer);
    }

    /// Returns the writers of the path and of its directories.
    fn covering(&self, path: &str) -> impl Iterator<Item = &T> {
        let ends = path.match_indices('/').map(|(end, _)| end).chain([path.len()]);
        ends.filter_map(move |end| self.0.get(&path[..end])).flatten()
    }

    /// Returns the writers of the paths below a directory.
    fn inside(&self, directory: &str) -> impl Iterator<Item = &T> {
        // `0` is the character after `/`.
        let bounds: [Arc<str>; 2] = ['/', '0'].map(|last| format!("{directory}{last}").into());
        let [start, end] = bounds;
        self.0.range::<Arc<str>, _>((Bound::Included(start), Bound::Excluded(end))).flat_map(|(_, writers)| writers)
    }
}
