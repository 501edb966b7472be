"""The example shop under faults, on dynafast and on Redis with Sentinel."""
