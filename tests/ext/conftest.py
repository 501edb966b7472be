"""These suites have many property tests, so each gets fewer examples by default."""

from hypothesis import settings

settings.register_profile("ext", settings.get_profile("suite"), max_examples=60)
settings.load_profile("ext")
