"""DynamoDB Streams. docs/internals/dynamodb-streams.md describes the design.

The write that changes an item appends a stream record to the item's outbox. A publisher follows the change feed, and
moves records from outboxes to the shards of their stream, from which GetRecords reads them.
"""
