"""The compiled parts of the store: lookups, scans, commits, and the threads that sync, read and pace compaction."""
