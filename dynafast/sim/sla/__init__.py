"""Runs that check the SLA in virtual time: no call waits 300 ms for one faulty machine.

`kinds` lists the calls, and `faults` the faults. `callers` makes and times the calls. `run` draws and plays a run.
"""
