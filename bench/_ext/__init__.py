"""The load generator's codecs for other stores. They are built in a checkout, and never shipped."""
