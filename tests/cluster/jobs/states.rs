//! The states of jobs in lists, counts and bulk requests.
