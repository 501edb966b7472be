"""Calls the public API and the compiled modules with wrong arguments. Any exception is fine, but no crash is."""
