//! Remembers the names of recently submitted jobs, so that counting an attempt needs no row.
//!
//! Job IDs are consecutive, so they index pages of two-byte slots. Each page stores its distinct names once. A MiB
//! holds the names of about 500,000 jobs, or of about 12,000 jobs whose names are all different.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use raftq_raft::cache_size;
use raftq_types::ids::JobId;

const PAGE_JOBS: u64 = 4096;
/// The memory that a name takes in addition to its text.
const NAME_OVERHEAD_BYTES: usize = 48;

#[derive(Default)]
pub struct JobNames {
    /// From this ID on, a job without a slot has no name. `None` while no job is covered.
    first_covered: Option<JobId>,
    pages: BTreeMap<u64, Page>,
    /// The position of each name in the page that was written last, and that page's number.
    positions: HashMap<Arc<str>, u16>,
    positions_page: u64,
    bytes: usize,
}

struct Page {
    /// For each job, the position of its name in `names`.
    slots: Vec<u16>,
    /// Starts with `None`, for jobs without a name.
    names: Vec<Option<Arc<str>>>,
    bytes: usize,
}

impl JobNames {
    /// Starts over. The caller must report the name of every job from `first` on.
    pub fn starting_at(first: JobId) -> Self {
        Self { first_covered: Some(first), ..Self::default() }
    }

    /// Returns whether [`Self::get`] is valid for this job.
    pub fn covers(&self, job: JobId) -> bool {
        self.first_covered.is_some_and(|first| job >= first)
    }

    pub fn get(&self, job: JobId) -> Option<&Arc<str>> {
        let page = self.pages.get(&(job.0 / PAGE_JOBS))?;
        page.names[usize::from(page.slots[(job.0 % PAGE_JOBS) as usize])].as_ref()
    }

    pub fn set(&mut self, job: JobId, name: &Arc<str>) {
        if !self.covers(job) {
            return;
        }

        let number = job.0 / PAGE_JOBS;
        if self.positions_page != number {
            self.positions.clear();
            self.positions_page = number;
        }

        let bytes_before = self.pages.get(&number).map_or(0, |page| page.bytes);
        let page = self.pages.entry(number).or_insert_with(Page::new);
        let Some(position) = self.positions.get(name).copied().or_else(|| page.add(name)) else {
            // Only endless renaming fills a page.
            return self.forget_through(number);
        };
        page.slots[(job.0 % PAGE_JOBS) as usize] = position;
        self.bytes += page.bytes - bytes_before;
        self.positions.entry(Arc::clone(name)).or_insert(position);

        while self.bytes > cache_size::job_name_bytes()
            && let Some(oldest) = self.pages.keys().next().copied()
        {
            self.forget_through(oldest);
        }
    }

    fn forget_through(&mut self, number: u64) {
        let newer = self.pages.split_off(&(number + 1));
        self.bytes -= std::mem::replace(&mut self.pages, newer).values().map(|page| page.bytes).sum::<usize>();
        self.first_covered = Some(JobId((number + 1).saturating_mul(PAGE_JOBS)));
    }
}

impl Page {
    fn new() -> Self {
        let slots = vec![0; PAGE_JOBS as usize];
        Self { bytes: size_of_val(slots.as_slice()), slots, names: vec![None] }
    }

    /// Returns the new name's position, or `None` if the page is full.
    fn add(&mut self, name: &Arc<str>) -> Option<u16> {
        let position = u16::try_from(self.names.len()).ok()?;
        self.names.push(Some(Arc::clone(name)));
        self.bytes += name.len() + NAME_OVERHEAD_BYTES;
        Some(position)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name_of(names: &JobNames, job: u64) -> Option<&str> {
        assert!(names.covers(JobId(job)), "job {job}");
        names.get(JobId(job)).map(|name| &**name)
    }

    #[test]
    fn get_after_interleaved_names_and_a_rename_returns_each_name() {
        let mut names = JobNames::starting_at(JobId(10));
        let known: [Arc<str>; 2] = ["even".into(), "odd".into()];

        (11..20_000).for_each(|job| names.set(JobId(job), &known[job as usize % 2]));
        names.set(JobId(13), &"renamed".into());

        let found = [10, 11, 12, 13, 19_999, 90_000].map(|job| name_of(&names, job));
        assert_eq!(found, [None, Some("odd"), Some("even"), Some("renamed"), Some("odd"), None]);
        assert!(!names.covers(JobId(9)));
        assert!(names.bytes < 50_000, "{}", names.bytes);
    }

    #[test]
    fn set_beyond_the_memory_limit_forgets_the_oldest_jobs() {
        let mut names = JobNames::starting_at(JobId(1));
        (1..=50_000).for_each(|job| names.set(JobId(job), &format!("{job:200}").into()));
        assert!(names.bytes <= cache_size::job_name_bytes());
        assert!(!names.covers(JobId(1)));
        assert_eq!(name_of(&names, 50_000).map(str::trim), Some("50000"));
    }
}
