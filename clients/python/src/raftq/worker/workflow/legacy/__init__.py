"""Steps without the capability `step_outcomes`: on a cluster below feature level 13, and in the in-memory fake."""
