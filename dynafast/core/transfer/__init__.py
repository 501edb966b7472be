"""How a partition moves to another node: first its records, and then a seat.

* `receiver`: the steps at the node that takes the seat. `needs` chooses the seats, `scheduler` runs the steps, and
  `copying` and `seating` implement them.
* `sender`: gives a seat away. `stream` sends the first copy of its records.
* `claim`: takes the seat of a removed node, with the consent of the other replicas.
* `drop`: deletes a partition that has moved away.
* `space`: pauses transfers while the disk is nearly full.
* `blockers`: names the members that hold transfers up.
* `progress`: estimates the bytes and the time that are left.
"""
