"""DynamoDB's expressions: conditions, filters, key conditions, projections and updates.

`syntax` turns text into a tree and caches it. `scope` substitutes a request's placeholders. `conditions`, `updates`
and `paths` check the resulting trees and apply them to items. `legacy` builds the same trees from the parameters that
preceded expressions.
"""
