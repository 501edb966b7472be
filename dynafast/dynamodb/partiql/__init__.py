"""PartiQL, translated into the other operations of the API.

`syntax` parses a statement. `trees` turns its parts into the trees that `dynafast.dynamodb.expressions` evaluates,
and `statements` checks the whole. `reads` and `writes` fit a statement to its table, and `requests` has the operations.
"""
