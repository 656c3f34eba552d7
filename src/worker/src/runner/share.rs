//! Describes a job's share of its worker in the variables from which programs derive their size.
//!
//! Inside a batch allocation, those variables describe the entire worker. Each of 64 one-core jobs would start 64
//! threads, and PyTorch Lightning would wait for `SLURM_NTASKS` processes.

use std::collections::BTreeMap;

use crate::resources::ResourceAssignment;

const ALLOCATION_IDS: [&str; 2] = ["SLURM_JOB_ID", "LSB_JOBID"];
const CORE_COUNTS: [&str; 5] = [
    "SLURM_CPUS_PER_TASK",
    "SLURM_CPUS_ON_NODE",
    "SLURM_JOB_CPUS_PER_NODE",
    "LSB_DJOB_NUMPROC",
    "LSB_MAX_NUM_PROCESSORS",
];
/// A job is one task on one machine.
const TASK_COUNTS: [&str; 6] = [
    "SLURM_NTASKS",
    "SLURM_NPROCS",
    "SLURM_NTASKS_PER_NODE",
    "SLURM_TASKS_PER_NODE",
    "SLURM_NNODES",
    "SLURM_JOB_NUM_NODES",
];
const TASK_RANKS: [&str; 3] = ["SLURM_PROCID", "SLURM_LOCALID", "SLURM_NODEID"];
const GPU_COUNTS: [&str; 4] = ["SLURM_GPUS_ON_NODE", "SLURM_GPUS", "SLURM_GPUS_PER_NODE", "SLURM_GPUS_PER_TASK"];
/// `srun` fails if this variable contradicts `SLURM_CPUS_PER_TASK`.
const TASK_RESOURCES: &str = "SLURM_TRES_PER_TASK";

/// Adjusts the allocation's variables, and limits the threads unless `variables` already does. Outside an allocation, a
/// job that requests no cores can use all of them.
pub fn describe_share(variables: &mut BTreeMap<String, String>, assignment: &ResourceAssignment) {
    let is_in_allocation = ALLOCATION_IDS.iter().any(|name| variables.contains_key(*name));
    let Some(cores) = assignment.requested_cores().or(is_in_allocation.then(|| assignment.slot_cores())) else {
        return;
    };

    variables.entry("OMP_NUM_THREADS".to_owned()).or_insert_with(|| cores.to_string());
    variables.remove(TASK_RESOURCES);

    let worker_cores = CORE_COUNTS[..2].iter().find_map(|name| variables.get(*name)?.parse::<u64>().ok());
    if worker_cores.is_some_and(|worker_cores| cores < worker_cores) {
        limit_job_steps(variables, cores, assignment.requested_ram_mb());
    }

    let amounts = [
        (&CORE_COUNTS[..], Some(cores)),
        (&TASK_COUNTS[..], Some(1)),
        (&TASK_RANKS[..], Some(0)),
        (&GPU_COUNTS[..], assignment.gpu_count()),
        (&["SLURM_MEM_PER_NODE"][..], assignment.requested_ram_mb()),
    ];
    for (names, amount) in amounts {
        for name in names {
            if let (Some(value), Some(amount)) = (variables.get_mut(*name), amount) {
                *value = amount.to_string();
            }
        }
    }
}

/// Makes `srun` take only the job's share. By default, each step takes all cores and memory, so the others wait.
/// Rejected alternative: `SLURM_OVERLAP`, with which Slurm no longer keeps the steps on separate cores.
fn limit_job_steps(variables: &mut BTreeMap<String, String>, cores: u64, ram_mb: Option<u64>) {
    // The `srun` of Slurm 22.05 ignores `SLURM_CPUS_PER_TASK`, and starts as many tasks as fit unless told otherwise.
    for (name, amount) in [("SLURM_EXACT", 1), ("SRUN_CPUS_PER_TASK", cores), ("SLURM_NTASKS", 1)] {
        variables.insert(name.to_owned(), amount.to_string());
    }

    // With 0, a step can use all of the allocation's memory, but reserves none.
    let memory = ["SLURM_MEM_PER_NODE", "SLURM_MEM_PER_CPU", "SLURM_MEM_PER_GPU"].map(|name| variables.remove(name));
    if memory.iter().any(Option::is_some) {
        variables.insert("SLURM_MEM_PER_NODE".to_owned(), ram_mb.unwrap_or(0).to_string());
    }
}
