"""The simulator's fixed runs: the table of all of them, and those that CI runs first."""
