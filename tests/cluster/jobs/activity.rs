//! Statistics by queue and job name, and the warnings about failures.
