/* An HTTP server with a worker process. Both print each SIGTERM with its sender. At SIGTERM the server drops its
 * requests, and then takes LINGER seconds to exit. Each line starts with the milliseconds since the boot.
 *
 *   app            serves on $PORT: /slow responds after 5 s, /eat takes all memory, any other path responds at once
 *                  /share takes all memory with four processes
 *                  /put appends a byte to a log in the volume, as the exit does; /size responds with their number in a header
 *   app eat        takes all memory
 *   app WORD       prints the word
 */
#define _GNU_SOURCE
#include <fcntl.h>
#include <netinet/in.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/signalfd.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

static long now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec * 1000 + time.tv_nsec / 1000000;
}

static void note(const char *text) { dprintf(1, "at %ld %s\n", now(), text); }

static void note_signal(int signals, const char *receiver) {
    struct signalfd_siginfo signal;
    if (read(signals, &signal, sizeof signal) > 0) dprintf(1, "at %ld %s-sigterm %u\n", now(), receiver, signal.ssi_pid);
}

static void eat(void) {
    for (;;) mmap(NULL, 1 << 20, PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_POPULATE, -1, 0);
}

/* Returns the size of the log afterwards, or -1 without a volume. It does not sync. */
static long append(const char *text) {
    const char *volume = getenv("FLEET_MOUNT_DATA");
    if (!volume) return -1;
    int log = openat(open(volume, O_PATH), "log", O_WRONLY | O_APPEND | O_CREAT, 0644);
    return write(log, text, strlen(text)) < 0 ? -1 : lseek(log, 0, SEEK_END);
}

/* `stopping` is a pipe that the server closes at SIGTERM. */
static void respond(int client, int stopping) {
    char request[4096] = "";
    if (read(client, request, sizeof request - 1) <= 0) return;
    if (strstr(request, "GET /eat") == request) kill(getppid(), SIGUSR1);
    if (strstr(request, "GET /share") == request && fork() >= 0 && fork() >= 0) eat();
    if (strstr(request, "GET /slow") == request) {
        note("request");
        if (poll(&(struct pollfd){stopping, POLLIN, 0}, 1, 5000) != 0) return;
    }
    long size = strstr(request, "GET /put") == request ? append("w") : strstr(request, "GET /size") == request ? append("") : 0;
    dprintf(client, "HTTP/1.1 200 OK\r\nSize: %ld\r\nContent-Length: 0\r\nConnection: close\r\n\r\n", size);
}

static void on_eat(int signal) {
    (void)signal;
    eat();
}

int main(int argc, char **argv) {
    if (argc > 1 && strcmp(argv[1], "eat") == 0) eat();
    if (argc > 1) return note(argv[1]), 0;

    sigset_t term;
    sigemptyset(&term);
    sigaddset(&term, SIGTERM);
    sigprocmask(SIG_BLOCK, &term, NULL);
    signal(SIGCHLD, SIG_IGN);
    signal(SIGUSR1, on_eat);
    int signals = signalfd(-1, &term, 0);
    if (fork() == 0)
        for (;;) note_signal(signals, "worker");

    int stopping[2], listener = socket(AF_INET, SOCK_STREAM, 0);
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(atoi(getenv("PORT")))};
    if (pipe(stopping) || bind(listener, (void *)&address, sizeof address) || listen(listener, 64)) return perror("app"), 1;
    for (long end = 0; end == 0 || now() < end;) {
        struct pollfd ready[] = {{signals, POLLIN, 0}, {listener, POLLIN, 0}};
        poll(ready, 2, 1000);
        if (ready[0].revents) {
            note_signal(signals, "main");
            if (end == 0) close(stopping[1]), end = now() + 1000 * atol(getenv("LINGER"));
        }
        if (ready[1].revents) {
            int client = accept(listener, NULL, NULL);
            if (fork() == 0) {
                if (end == 0) close(stopping[1]);
                return respond(client, stopping[0]), 0;
            }
            close(client);
        }
    }
    append("x");
    note("exit");
}
