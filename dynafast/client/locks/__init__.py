"""Locks, from `Atomic.lock`. A lock is an atomic key whose value is the random id of its holder.

aio, blocking   the public class, which waits between its calls, and renews in the background
decorators      holds a lock while a function's body runs; `async_decorators` does that for the asynchronous class
task_transport  lets the lock of a blocking client cover a coroutine
ids             the value of a lock's key
tenure          the calls that take, extend and release a lock, and what its holder knows of it
"""
