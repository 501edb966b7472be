"""Text for people, which the command line, the dashboard and errors share. Nothing here reads a clock or a file.

* `wording`: keys, sizes, durations, progress and availability.
* `advice`: what a caller can do about a failed request, and commands to paste.
* `hosts`: members grouped into machines, as operators see them.
"""
