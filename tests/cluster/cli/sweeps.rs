//! Arrays and tables of parameters, from the submission to the exported results.
