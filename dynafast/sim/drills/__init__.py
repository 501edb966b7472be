"""Drills: runs in which a healthy cluster meets a few events, one after the other, each with a known outcome.

Among random faults any call may fail and any request may be refused, so an ordinary run cannot tell a right refusal or
delay from a wrong one. It also seldom lines up what a rare rule needs. A drill does both.

* `users`: programs that know the exact result of each of their calls.
* `drill`: the cluster with these users, and the checks that end each drill.
* `clients`, `machines`, `records`, `operators`, `clocks`: the events.
* `run`: draws the cluster and the events of a seed.
"""
