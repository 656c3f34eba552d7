//! Checks of the repository itself: source rules, documentation tables and links, and the released interfaces.

mod cluster_imports;
mod doc_links;
mod doc_tables;
mod import_cycles;
mod lint;
mod openapi_compat;
mod security_claims;
mod source;
mod stages;
mod systemd_units;
mod version;
mod workspace;
