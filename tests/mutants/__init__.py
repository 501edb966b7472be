"""Mutation testing of the simulator: `make mutants`. See "Mutants" in docs/internals/simulation.md.

- `syntax` splits Python and Cython into statements, and `mutations` finds the mutants of a file and adds probes to it.
- `catalog` says which files and named mutants there are, draws a sample, and reads the verdicts.
- `runs` reads CI's table of runs, and orders those that reach a mutant.
- `trees` makes copies of the package, in which `build` compiles modules and `worker` runs the simulator.
- `study` surveys the runs and judges mutants, and keeps each result. `report` prints them.
"""
