/* For LD_PRELOAD: delays and counts the reads of blocks. The file $DELAYED_READS holds a `struct shared` (disks.py). */
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define BLOCK_MIN 500 /* smaller reads are those of /proc */

static struct shared {
    _Atomic int64_t delay_ns, reads, in_loop, depths;
} *shared;
static _Atomic int64_t in_flight;

__attribute__((constructor)) static void attach(void) {
    int fd = open(getenv("DELAYED_READS"), O_RDWR);
    shared = mmap(NULL, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    if (shared == MAP_FAILED) abort();
    close(fd);
}

ssize_t pread64(int fd, void *to, size_t size, off64_t at) {
    int64_t delay_ns = shared && size >= BLOCK_MIN ? shared->delay_ns : 0;
    if (delay_ns) {
        struct timespec left = {delay_ns / 1000000000, delay_ns % 1000000000};
        shared->reads++;
        shared->in_loop += syscall(SYS_gettid) == getpid();
        shared->depths += ++in_flight;
        while (nanosleep(&left, &left)) {}
        in_flight--;
    }
    return syscall(SYS_pread64, fd, to, size, at);
}

ssize_t pread(int fd, void *to, size_t size, off_t at) { return pread64(fd, to, size, at); }
