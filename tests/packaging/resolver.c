/* Stands in for cluster DNS, through LD_PRELOAD: a name is a symbolic link in $POD_NAMES whose target is an IP address.
 * No other name resolves, so no query leaves this machine. */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints, struct addrinfo **found)
{
    __typeof__(getaddrinfo) *real = dlsym(RTLD_NEXT, "getaddrinfo");
    struct addrinfo numeric = hints ? *hints : (struct addrinfo){0};
    char path[4096], address[64] = {0};

    if (name && !(numeric.ai_flags & AI_NUMERICHOST)) {
        snprintf(path, sizeof path, "%s/%s", getenv("POD_NAMES"), name);
        if (readlink(path, address, sizeof address - 1) > 0)
            name = address;
    }
    numeric.ai_flags |= AI_NUMERICHOST;
    return real(name, service, &numeric, found);
}
