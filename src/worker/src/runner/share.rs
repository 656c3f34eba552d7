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
