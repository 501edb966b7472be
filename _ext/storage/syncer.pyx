"""Makes the logs of a RocksDB folder durable, without calling RocksDB and without the interpreter's lock. Linux only.

RocksDB writes every change to a log before the call returns, so an accepted change is at least in the page cache. Logs
only grow. So it is enough to call fdatasync on each log that has grown, through any descriptor: the kernel writes back
the pages of a file, whoever wrote them. RocksDB's own sync does the same, but has two faults. After a write has failed
because the disk was full, it fails permanently. And a call takes the interpreter's lock three times for each sync,
while the event loop has that lock most of the time.

* *Which logs exist.* The directory is read for the first sync. From then on, inotify names each new or deleted log. It
  reports a new file before the call that creates it returns, so a log is known before any change in it can have been
  accepted. The directory is read again only if inotify's queue has overflowed. Without inotify (the system allows only
  few instances) it is read for each sync.
* *An older log* may have an end that is not durable yet. So every log is kept open until it is deleted, and synced when
  it is longer than when its last sync began. RocksDB deletes a log once all its changes are in durable tables. The
  deleted log is closed at the next sync, or a second later at most; until then it takes up disk space.
* *A log that a restart would not find* can still be synced. So each sync looks the logs up by their paths, and raises a
  *doubt* if one was deleted, replaced or truncated, or if the directory has moved. An idle thread looks each second.
  RocksDB's own deletions raise doubts too: only the owner can tell them apart (`dynafast.storage.guard`).
* *The name of a new log* is durable once the folder is synced. RocksDB leaves that to its own sync.
* *A failed sync* is reported for ever. The kernel reports lost pages only once, and a second sync that succeeds says
  nothing about them. It reports them only to descriptors that were open when it lost them, so the logs stay open.

Owns its descriptors and its thread, which never runs Python. May not: write to a file.
"""

import os
import time

from dynafast.errors import StoreError

from cpython.ref cimport Py_DECREF, Py_INCREF
from libc.errno cimport EAGAIN, EINTR, ENOENT, ETIMEDOUT
from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.stdio cimport snprintf
from libc.stdlib cimport free, realloc, strtoull
from libc.string cimport strcmp, strcpy, strerror, strncmp

cimport cython


cdef extern from *:
    enum:
        ACQUIRE "__ATOMIC_ACQUIRE"
        ACQUIRE_RELEASE "__ATOMIC_ACQ_REL"
        RELEASE "__ATOMIC_RELEASE"

    int64_t atomic_load "__atomic_load_n"(int64_t *value, int order) nogil
    void atomic_store "__atomic_store_n"(int64_t *value, int64_t now, int order) nogil
    int64_t atomic_exchange "__atomic_exchange_n"(int64_t *value, int64_t now, int order) nogil
    bint atomic_replace "__atomic_compare_exchange_n"(
        int64_t *value, int64_t *expected, int64_t now, bint weak, int order, int order_of_failure
    ) nogil


cdef extern from "<dirent.h>" nogil:
    ctypedef struct DIR:
        pass

    struct dirent:
        char *d_name

    DIR *fdopendir(int fd)
    dirent *readdir(DIR *folder)
    int closedir(DIR *folder)


cdef extern from "<errno.h>" nogil:
    int errno


cdef extern from "<fcntl.h>" nogil:
    enum:
        AT_FDCWD
        O_CLOEXEC
        O_DIRECTORY
        O_RDONLY

    int openat(int folder, const char *name, int flags)


cdef extern from "<pthread.h>" nogil:
    ctypedef unsigned long pthread_t
    ctypedef struct pthread_mutex_t:
        pass

    int pthread_mutex_destroy(pthread_mutex_t *mutex)
    int pthread_mutex_init(pthread_mutex_t *mutex, void *attributes)
    int pthread_mutex_lock(pthread_mutex_t *mutex)
    int pthread_mutex_unlock(pthread_mutex_t *mutex)
    int pthread_create(pthread_t *thread, void *attributes, void *(*run)(void *) noexcept nogil, void *argument)
    int pthread_sigmask(int how, const sigset_t *now, sigset_t *before)
    int pthread_tryjoin_np(pthread_t thread, void **result)


cdef extern from "<semaphore.h>" nogil:
    ctypedef struct sem_t:
        pass

    int sem_destroy(sem_t *semaphore)
    int sem_init(sem_t *semaphore, int shared, unsigned int value)
    int sem_post(sem_t *semaphore)
    int sem_timedwait(sem_t *semaphore, const timespec *until)
    int sem_trywait(sem_t *semaphore)


cdef extern from "<signal.h>" nogil:
    ctypedef struct sigset_t:
        pass

    enum:
        SIG_SETMASK

    int sigfillset(sigset_t *signals)


cdef extern from "<sys/eventfd.h>" nogil:
    int eventfd_read(int fd, uint64_t *value)
    int eventfd_write(int fd, uint64_t value)


cdef extern from "<sys/inotify.h>" nogil:
    enum:
        IN_CLOEXEC
        IN_CREATE
        IN_DELETE
        IN_MOVE_SELF
        IN_MOVED_FROM
        IN_MOVED_TO
        IN_NONBLOCK

    struct inotify_event:
        uint32_t mask
        uint32_t len
        char *name

    int inotify_init1(int flags)
    int inotify_add_watch(int fd, const char *path, unsigned int events)


cdef extern from "<sys/stat.h>" nogil:
    struct c_stat "stat":
        uint64_t st_dev
        uint64_t st_ino
        int64_t st_size
        int64_t st_blksize
        int64_t st_blocks

    int fstat(int fd, c_stat *to)
    int fstatat(int folder, const char *name, c_stat *to, int flags)


cdef extern from "<time.h>" nogil:
    struct timespec:
        long tv_sec
        long tv_nsec

    enum:
        CLOCK_REALTIME

    int clock_gettime(int clock, timespec *to)


cdef extern from "<unistd.h>" nogil:
    int c_close "close"(int fd)
    int fdatasync(int fd)
    int fsync(int fd)
    Py_ssize_t pread(int fd, void *to, size_t size, int64_t offset)
    Py_ssize_t c_read "read"(int fd, void *to, size_t size)


cdef enum:
    NEWS_WORDS = 1024               # of one read from inotify; a file name has 255 bytes at most
    IDLE_CHECK_S = 1                # an idle thread looks at the logs that often
    NAME_SIZE = 256
    PATH_SIZE = 4096 + NAME_SIZE
    STAT_BLOCK_SIZE = 512           # the unit of `st_blocks`
    NO_DOUBT = -1
    NO_LOG = 0                      # a doubt that names no log; RocksDB's numbers are higher

JOIN_S = 60.0                       # an fdatasync that takes longer does not keep the process from ending

__all__ = ["StoreSyncer", "WalSyncer"]


cdef struct Log:
    uint64_t number                 # in its name; RocksDB uses no number twice
    char[NAME_SIZE] name
    uint64_t device, inode
    int fd
    int64_t covered                 # bytes that are durable
    bint listed                     # whether it is still in the directory


cdef struct Logs:
    int folder
    const char *path                # of the folder, as a restart would look for it
    int64_t doubt                   # see `WalSyncer.take_doubt`; atomic, since the owner does not take the mutex
    int64_t examined_s              # when the beginning of each log was last read
    int watch                       # descriptor of inotify; -1: there is none
    bint unread                     # the folder may have other logs than `held`
    bint unlisted                   # the names of some logs may not be durable
    Log *held                       # the open logs; owned
    int count
    int room
    int error                       # errno of the first failure: all later syncs fail too
    const char *what                # what failed then


cdef struct Shared:
    pthread_mutex_t mutex           # of the logs
    Logs logs
    sem_t wanted                    # raised for each sync that the thread is to make
    int64_t accepted                # number of the last change that was written to the logs
    int64_t covered                 # number of the last change that is durable
    int done                        # an eventfd
    bint over                       # the thread ends after the next sync


cdef int _fail(Logs *logs, const char *what) noexcept nogil:
    logs.error = errno
    logs.what = what
    return logs.error


cdef void _doubt(Logs *logs, int64_t number) noexcept nogil:
    """Raise a doubt about the log with this *number*, or about `NO_LOG`."""
    cdef int64_t known = atomic_load(&logs.doubt, ACQUIRE)
    while known < number and not atomic_replace(&logs.doubt, &known, number, False, ACQUIRE_RELEASE, ACQUIRE):
        pass


cdef bint _is_log(const char *name, uint64_t *number) noexcept nogil:
    """Return whether *name* is that of a log, and set its *number*."""
    cdef char *end
    number[0] = strtoull(name, &end, 10)
    return end != name and strcmp(end, b".log") == 0


cdef int _hold(Logs *logs, uint64_t number, const char *name) noexcept nogil:
    """Open a log of the folder if it is not open yet; return 0 or an errno."""
    cdef Log *log
    cdef void *grown
    cdef c_stat status
    cdef int i, fd
    for i in range(logs.count):
        if logs.held[i].number == number:
            logs.held[i].listed = True
            return 0
    if logs.count == logs.room:
        grown = realloc(logs.held, (logs.room + 16) * sizeof(Log))
        if grown == NULL:
            return _fail(logs, b"hold a log")
        logs.held = <Log *>grown
        logs.room += 16
    fd = -1 if fstatat(logs.folder, name, &status, 0) else openat(logs.folder, name, O_RDONLY | O_CLOEXEC)
    if fd < 0:
        if errno != ENOENT:
            return _fail(logs, b"open a log")
        _doubt(logs, number)
        return 0
    log = &logs.held[logs.count]
    log.number, log.fd, log.covered, log.listed = number, fd, 0, True
    log.device, log.inode = status.st_dev, status.st_ino
    strcpy(log.name, name)
    logs.count += 1
    logs.unlisted = True
    return 0


cdef int _read_folder(Logs *logs) noexcept nogil:
    """Open the new logs of the folder and close the deleted ones; return 0 or an errno."""
    global errno
    cdef int i, fd = openat(logs.folder, b".", O_RDONLY | O_DIRECTORY | O_CLOEXEC)
    cdef DIR *folder
    cdef dirent *entry
    cdef uint64_t number
    if fd < 0:
        return _fail(logs, b"open the directory")
    folder = fdopendir(fd)
    if folder == NULL:
        _fail(logs, b"open the directory")
        c_close(fd)
        return logs.error
    for i in range(logs.count):
        logs.held[i].listed = False
    while not logs.error:
        errno = 0
        entry = readdir(folder)
        if entry == NULL:
            if errno:
                _fail(logs, b"read the directory")
            break
        if _is_log(entry.d_name, &number):
            _hold(logs, number, entry.d_name)
    closedir(folder)
    if logs.error:
        return logs.error
    _close_deleted(logs)
    logs.unread = False
    return 0


cdef void _close_deleted(Logs *logs) noexcept nogil:
    cdef int i, kept = 0
    for i in range(logs.count):
        if logs.held[i].listed:
            logs.held[kept] = logs.held[i]
            kept += 1
        else:
            _doubt(logs, logs.held[i].number)
            c_close(logs.held[i].fd)
    logs.count = kept


cdef int _follow(Logs *logs, inotify_event *event) noexcept nogil:
    """Open or close the log that an event names; return 0 or an errno."""
    cdef uint64_t number
    cdef int i
    if event.len == 0:              # the queue has overflowed, or the directory itself has moved or is gone
        logs.unread = True
        _doubt(logs, NO_LOG)
    elif _is_log(event.name, &number):
        if event.mask & (IN_CREATE | IN_MOVED_TO):
            return _hold(logs, number, event.name)
        for i in range(logs.count):
            logs.held[i].listed = logs.held[i].number != number
        _close_deleted(logs)
    elif strcmp(event.name, b"CURRENT") == 0 or strncmp(event.name, b"MANIFEST-", 9) == 0:
        _doubt(logs, NO_LOG)
    return 0


cdef int _find(Logs *logs) noexcept nogil:
    """Bring the open logs up to date; return 0 or an errno."""
    cdef uint32_t[NEWS_WORDS] news  # events are aligned like this type
    cdef inotify_event *event
    cdef Py_ssize_t told, offset
    if logs.error:
        return logs.error
    while logs.watch >= 0:
        told = c_read(logs.watch, news, sizeof(news))
        if told > 0:
            offset = 0
            while offset < told:
                event = <inotify_event *>(<char *>news + offset)
                if _follow(logs, event):
                    return logs.error
                offset += sizeof(inotify_event) + event.len
        elif errno == EAGAIN:
            break
        elif errno != EINTR:
            return _fail(logs, b"watch the directory")
    return _read_folder(logs) if logs.unread or logs.watch < 0 else 0


cdef bint _is_at(Log *log, int folder, const char *path, c_stat *status) noexcept nogil:
    """Return whether *path* leads from *folder* to this very log. If so, *status* is that of the log."""
    return fstatat(folder, path, status, 0) == 0 and status.st_ino == log.inode and status.st_dev == log.device


cdef bint _is_truncated(Log *log, c_stat *status, bint examine) noexcept nogil:
    """Return whether a log has lost its beginning. Unless told to *examine* it, read it only if it may have a hole.

    After a truncation, RocksDB continues at its old offset. The log then has its size again, but begins with zeros.
    """
    cdef uint64_t first = 0
    if status.st_size < log.covered:
        return True
    if examine or log.covered < status.st_blksize or status.st_blocks * STAT_BLOCK_SIZE < status.st_size:
        return pread(log.fd, &first, sizeof(first), 0) > 0 and first == 0
    return False


cdef int _measure(Logs *logs, Log *log, c_stat *status, bint examine) noexcept nogil:
    """Get the *status* of a log, and raise a doubt unless a restart would find all of it; return 0 or an errno."""
    cdef char[PATH_SIZE] path
    snprintf(path, sizeof(path), b"%s/%s", logs.path, log.name)
    if not _is_at(log, AT_FDCWD, path, status):
        _doubt(logs, NO_LOG if _is_at(log, logs.folder, log.name, status) else log.number)
        if fstat(log.fd, status):
            return _fail(logs, b"look at a log")
    if _is_truncated(log, status, examine):
        _doubt(logs, log.number)
    return 0


cdef int _look(Logs *logs) noexcept nogil:
    """Raise the doubts that a sync would raise, but sync nothing; return 0 or an errno."""
    cdef c_stat status
    cdef int i
    if _find(logs):
        return logs.error
    for i in range(logs.count):
        if _measure(logs, &logs.held[i], &status, True):
            return logs.error
    return 0


cdef int _sync(Logs *logs) noexcept nogil:
    """Make everything durable that the logs have now; return 0 or an errno."""
    cdef c_stat status
    cdef timespec now
    cdef bint examine
    cdef int i
    if _find(logs):
        return logs.error
    clock_gettime(CLOCK_REALTIME, &now)
    examine, logs.examined_s = now.tv_sec != logs.examined_s, now.tv_sec    # preallocated blocks can hide a hole
    for i in range(logs.count):
        if _measure(logs, &logs.held[i], &status, examine):
            return logs.error
        if status.st_size > logs.held[i].covered:
            if fdatasync(logs.held[i].fd):
                return _fail(logs, b"sync a log")
            logs.held[i].covered = status.st_size
    if logs.unlisted:
        if fsync(logs.folder):
            return _fail(logs, b"sync the directory")
        logs.unlisted = False
    return 0


cdef int _turn(Shared *shared, int (*act)(Logs *logs) noexcept nogil) noexcept nogil:
    cdef int error
    pthread_mutex_lock(&shared.mutex)
    error = act(&shared.logs)
    pthread_mutex_unlock(&shared.mutex)
    return error


cdef void *_run(void *argument) noexcept nogil:
    """Run the thread: make a sync each time that one is wanted, until `over` is set."""
    cdef Shared *shared = <Shared *>argument
    cdef timespec until
    cdef int64_t accepted
    while True:
        clock_gettime(CLOCK_REALTIME, &until)
        until.tv_sec += IDLE_CHECK_S
        if sem_timedwait(&shared.wanted, &until) == 0:
            accepted = atomic_load(&shared.accepted, ACQUIRE)
            if _turn(shared, _sync) == 0:
                shared.covered = accepted
            eventfd_write(shared.done, 1)
            if shared.over:
                return NULL
        elif errno == ETIMEDOUT:
            _turn(shared, _look)


@cython.final
cdef class WalSyncer:
    """Syncs the logs in a folder: in the caller's thread (`sync`), or in a thread of its own (`begin` and `end`).

    Args:
        folder: path of the folder of an open database.

    Raises:
        OSError: the folder cannot be opened, or the system has no descriptor left.
    """

    cdef Shared shared
    cdef pthread_t thread
    cdef bint running               # whether there is a thread, which then owns a reference to this object
    cdef bytes path                 # owns `Logs.path`
    cdef bint suspended
    cdef bint postponed             # whether a sync was begun while syncs were suspended

    def __cinit__(self):
        self.shared.logs.folder = self.shared.logs.watch = self.shared.done = -1
        self.shared.logs.doubt = NO_DOUBT
        self.shared.logs.path = b""
        pthread_mutex_init(&self.shared.mutex, NULL)
        sem_init(&self.shared.wanted, 0, 0)

    def __init__(self, folder):
        cdef Logs *logs = &self.shared.logs
        if self.path is not None:
            raise RuntimeError("a LogFlusher cannot be initialised twice")
        self.path = os.fsencode(folder)
        logs.path = self.path
        logs.folder = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
        self.shared.done = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)
        logs.watch = inotify_init1(IN_CLOEXEC | IN_NONBLOCK)
        events = IN_CREATE | IN_MOVED_TO | IN_DELETE | IN_MOVED_FROM | IN_MOVE_SELF
        if logs.watch >= 0 and inotify_add_watch(logs.watch, logs.path, events) < 0:
            c_close(logs.watch)
            logs.watch = -1
        logs.unread = True

    def __dealloc__(self):
        self.let_go()
        free(self.shared.logs.held)
        pthread_mutex_destroy(&self.shared.mutex)
        sem_destroy(&self.shared.wanted)

    @property
    def done(self):
        """The descriptor that is readable from when a sync of the thread has ended until `end`."""
        return self.shared.done

    def sync(self):
        """Make everything durable that was written to the logs. Raises StoreError if this or an earlier sync failed."""
        with nogil:
            _turn(&self.shared, _sync)
        self.check()

    def look(self):
        """Raise the doubts that a sync would raise now. This waits for a sync that is in flight."""
        with nogil:
            _turn(&self.shared, _look)

    @property
    def in_doubt(self):
        """Whether the owner must check that a restart would find what was synced: there is a doubt, or a suspension."""
        return self.has_doubt()

    cdef bint has_doubt(self) noexcept:
        return self.suspended or atomic_load(&self.shared.logs.doubt, ACQUIRE) != NO_DOUBT

    def take_doubt(self):
        """Clear the doubts. Return the highest number of a log that was lost since the last call, or 0 if none was."""
        cdef int64_t doubt = atomic_exchange(&self.shared.logs.doubt, NO_DOUBT, ACQUIRE_RELEASE)
        return max(doubt, NO_LOG)

    def suspend(self):
        """Let the next sync of the thread wait until `resume`."""
        self.suspended = True

    def resume(self):
        """Undo `suspend`."""
        self.suspended = False
        if self.postponed:
            self.postponed = False
            self.begin()

    cpdef accepted(self, int64_t number):
        """Set the number of the last change that was written to the logs: a sync that begins later covers it."""
        atomic_store(&self.shared.accepted, number, RELEASE)

    cpdef begin(self):
        """Let the thread make a sync; start the thread the first time."""
        self.start()
        if self.suspended:
            self.postponed = True
        else:
            sem_post(&self.shared.wanted)

    def end(self):
        """Return the number of the last change that is durable. Call this once a sync of the thread has ended.

        Raises:
            StoreError: that sync or an earlier one failed.
        """
        cdef uint64_t count
        eventfd_read(self.shared.done, &count)
        self.check()
        return self.shared.covered

    def stop(self):
        """End the thread after the sync that is under way, or after a last one if none is.

        Raises:
            StoreError: that sync has not ended within `JOIN_S`.
        """
        cdef double deadline = time.monotonic() + JOIN_S
        self.postponed = False
        if not self.running:
            return
        self.shared.over = True
        sem_post(&self.shared.wanted)
        while pthread_tryjoin_np(self.thread, NULL):
            if time.monotonic() > deadline:
                raise StoreError(f"an fsync did not finish within {JOIN_S:.0f} s")
            time.sleep(0.001)
        while sem_trywait(&self.shared.wanted) == 0:
            pass                        # if a sync was under way, the thread ended without taking this one
        self.running = self.shared.over = False
        Py_DECREF(self)

    def close(self):
        """Close the folder and its logs, unless the thread still runs."""
        if not self.running:
            self.let_go()

    cdef int check(self) except -1:
        if self.shared.logs.error:
            raise StoreError(f"cannot {self.shared.logs.what.decode()}: {strerror(self.shared.logs.error).decode()}")
        return 0

    cpdef start(self):
        """Start the thread, unless it runs. It blocks all signals: other threads take those of the process."""
        cdef sigset_t all_signals, before
        cdef int error
        if self.running:
            return
        sigfillset(&all_signals)
        pthread_sigmask(SIG_SETMASK, &all_signals, &before)
        error = pthread_create(&self.thread, NULL, _run, &self.shared)
        pthread_sigmask(SIG_SETMASK, &before, NULL)
        if error:
            raise OSError(error, f"start a thread: {strerror(error).decode()}")
        self.running = True
        Py_INCREF(self)

    cdef void let_go(self) noexcept:
        cdef int i
        for i in range(self.shared.logs.count):
            c_close(self.shared.logs.held[i].fd)
        self.shared.logs.count = 0
        for fd in (self.shared.logs.folder, self.shared.logs.watch, self.shared.done):
            if fd >= 0:
                c_close(fd)
        self.shared.logs.folder = self.shared.logs.watch = self.shared.done = -1


include "syncer_store.pxi"
