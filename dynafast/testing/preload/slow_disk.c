/* For LD_PRELOAD, and no Python module: delays the syncs of a process, and delays and counts its reads of blocks.
 * The file $DYNAFAST_TEST_DISK holds a `struct shared`, which dynafast/testing/disk.py reads and writes. */
#undef _FORTIFY_SOURCE
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define BLOCK_MIN 500 /* smaller reads are those of /proc */

static struct shared {
    _Atomic int64_t sync_ns, read_ns, reads, in_loop, depths, syncs;
} *shared;
static _Atomic int64_t in_flight;

__attribute__((constructor)) static void attach(void) {
    const char *path = getenv("DYNAFAST_TEST_DISK");
    int fd = path ? open(path, O_RDWR) : -1;
    if (fd < 0) return;
    void *mapped = mmap(NULL, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    close(fd);
    if (mapped != MAP_FAILED) shared = mapped;
}

static void wait_ns(int64_t delay_ns) {
    struct timespec left = {delay_ns / 1000000000, delay_ns % 1000000000};
    while (delay_ns && nanosleep(&left, &left) && errno == EINTR) {}
}

static int sync_slowly(long call, int fd) {
    if (shared) {
        shared->syncs++;
        wait_ns(shared->sync_ns);
    }
    return syscall(call, fd);
}

int fsync(int fd) { return sync_slowly(SYS_fsync, fd); }

int fdatasync(int fd) { return sync_slowly(SYS_fdatasync, fd); }

ssize_t pread(int fd, void *to, size_t size, off_t at) {
    int64_t delay_ns = shared && size >= BLOCK_MIN ? shared->read_ns : 0;
    if (delay_ns) {
        shared->reads++;
        shared->in_loop += syscall(SYS_gettid) == getpid();
        shared->depths += ++in_flight;
        wait_ns(delay_ns);
        in_flight--;
    }
    return syscall(SYS_pread64, fd, to, size, at);
}

#if defined(__GLIBC__) && defined(__LP64__)
ssize_t pread64(int fd, void *to, size_t size, off64_t at) { return pread(fd, to, size, at); }
#endif
