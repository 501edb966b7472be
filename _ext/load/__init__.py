"""The loop of the load generator, which `dynafast.load` runs."""
