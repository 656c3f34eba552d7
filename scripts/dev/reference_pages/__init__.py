"""The pages of scripts/dev/generate-reference. Their text depends only on the code, never on the machine."""
