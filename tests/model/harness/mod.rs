//! Everything that the model tests share. A test file imports only from here.
//!
//! | Modules | Contents |
//! |---|---|
//! | `replica`, `store` | The core with its rows in memory |
//! | `cluster` | A simulated leader with workers |
//! | `generate`, `random` | Random logs and seeds |
//! | `reference`, `agreement`, `log` | The reference model, and its comparison with the core |
//! | `guarantees`, `encoded_sizes`, `replay`, `random_run`, `levels` | Checks that apply to any log or property |
//! | `jobs`, `batches`, `workflows`, `clients` | Short forms for requests |

pub mod agreement;
pub mod batches;
pub mod clients;
pub mod cluster;
pub mod encoded_sizes;
pub mod generate;
pub mod guarantees;
pub mod jobs;
pub mod levels;
pub mod log;
pub mod old_commands;
pub mod random;
pub mod random_run;
pub mod reference;
pub mod replay;
pub mod replica;
pub mod store;
pub mod workflows;
