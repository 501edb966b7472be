/* A preloaded library. While FILE.bad exists, reads of FILE that cover the offset 100,000 fail with EIO.
 * While DIRECTORY.away exists, so do all reads of the files in DIRECTORY. */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { BAD = 100000 };

static int is_marked(int fd)
{
    char link[32], path[PATH_MAX + 8] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    return readlink(link, path, PATH_MAX) > 0 && access(strcat(path, ".bad"), F_OK) == 0;
}

static int is_away(int fd)
{
    char link[32], path[PATH_MAX + 8] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    if (readlink(link, path, PATH_MAX) <= 0 || path[0] != '/')
        return 0;
    strcpy(strrchr(path, '/'), ".away");
    return access(path, F_OK) == 0;
}

ssize_t pread64(int fd, void *data, size_t size, off64_t offset)
{
    /* The page cache still has the first page of each file. */
    if (is_away(fd) && (offset > 0 || fcntl(fd, F_GETFL) & O_DIRECT)) {
        errno = EIO;
        return -1;
    }
    if (offset <= BAD && offset + size > BAD && is_marked(fd)) {
        if (offset == BAD) {
            errno = EIO;
            return -1;
        }
        size = BAD - offset; /* Linux first returns what it could read */
    }
    return syscall(SYS_pread64, fd, data, size, offset);
}

ssize_t pread(int fd, void *data, size_t size, off_t offset)
{
    return pread64(fd, data, size, offset);
}
