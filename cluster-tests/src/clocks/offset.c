/* Adds an offset to the wall clock of the processes of a node with the data directory DIR.
 *
 * The offset, in seconds, is the target of the symbolic link DIR.clock: a link is replaced
 * atomically and read without a file descriptor. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

static char link_path[PATH_MAX + sizeof ".clock"];

/* glibc passes the arguments of main to constructors. */
__attribute__((constructor)) static void find_link(int argc, char **argv) {
    /* The control process and the ingress run in DIR; the others get it as an argument. */
    char cwd[PATH_MAX];
    const char *dir = getcwd(cwd, sizeof cwd);
    for (int i = 1; i + 1 < argc; i++)
        if (strcmp(argv[i], "--data-dir") == 0)
            dir = argv[i + 1];
    if (dir)
        snprintf(link_path, sizeof link_path, "%s.clock", dir);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    static int (*_Atomic real)(clockid_t, struct timespec *);
    if (!real)
        real = dlsym(RTLD_NEXT, "clock_gettime");
    int result = real(clock, time);
    if (result == 0 && clock == CLOCK_REALTIME) {
        char seconds[32] = {0};
        int saved = errno;
        if (readlink(link_path, seconds, sizeof seconds - 1) > 0)
            time->tv_sec += atoll(seconds);
        errno = saved;
    }
    return result;
}
