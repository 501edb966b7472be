"""Writes the results into the README and the manual."""
