"""The compiled parts of the store: lookups, commits, and the threads that sync, read and pace compaction."""
