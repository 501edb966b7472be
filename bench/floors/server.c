/* The floor of a replicated store: it makes the sends and fsyncs that SET and GET need, and next to nothing else.
 *
 * usage: server LOG LISTENER [FOLLOWER...]
 *
 * LISTENER and each FOLLOWER are the descriptors of inherited sockets (see server.py). A follower runs this program too.
 * A SET is appended to the log and passed to all followers. It is acknowledged once this process and one follower have
 * synced it. A GET is confirmed by one follower, for which PING stands. All requests of a turn share one write, one
 * fsync, and one send to each follower.
 *
 * It serves only the load generator: keys end in their number, and a client has only one kind of request in flight.
 */
#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

enum { BUFFER_SIZE = 1 << 18, EVENTS_MAX = 256, FOLLOWERS_MAX = 2, KEYS_MAX = 100000, QUEUE_MAX = 4096 };
enum { VALUE_MAX = 128, WORDS_MAX = 3 };

typedef struct {
    size_t size;
    char data[BUFFER_SIZE];
} Buffer;

typedef struct {
    const char *data;
    size_t size;
} Word;

typedef struct {
    int fd; /* -1 once it is closed */
    bool is_follower;
    long synced, confirmed; /* of a follower: how many SETs and GETs it has responded to */
    Buffer input, output;
} Connection;

/* Requests that wait, in the order of their arrival. */
typedef struct {
    long arrived, responded;
    struct {
        Connection *client;
        long key;
    } requests[QUEUE_MAX];
} Queue;

static struct {
    size_t size;
    char data[VALUE_MAX];
} values[KEYS_MAX];

static Connection *followers[FOLLOWERS_MAX], *with_output[QUEUE_MAX];
static int epoll_fd, log_fd, follower_count, with_output_count;
static Buffer unwritten;
static Queue sets, gets;

static void check(bool holds, const char *what) {
    if (!holds) {
        fprintf(stderr, "the floor's server has failed: %s (%s)\n", what, strerror(errno));
        exit(1);
    }
}

static void append(Buffer *buffer, const char *data, size_t size) {
    check(buffer->size + size <= BUFFER_SIZE, "a buffer is full");
    memcpy(buffer->data + buffer->size, data, size);
    buffer->size += size;
}

static void output(Connection *connection, const char *data, size_t size) {
    if (connection->output.size == 0) {
        check(with_output_count < QUEUE_MAX, "too many connections");
        with_output[with_output_count++] = connection;
    }
    append(&connection->output, data, size);
}

static void send_output(void) {
    for (int i = 0; i < with_output_count; i++) {
        Connection *connection = with_output[i];
        /* If this fails, the next recv does too, and closes the connection. */
        send(connection->fd, connection->output.data, connection->output.size, MSG_NOSIGNAL);
        connection->output.size = 0;
    }
    with_output_count = 0;
}

/* A connection is never freed, since a queue may name it after it is closed. */
static Connection *watch(int fd) {
    Connection *connection = calloc(1, sizeof *connection);
    struct epoll_event event = {.events = EPOLLIN, .data.ptr = connection};
    int on = 1;
    check(connection && epoll_ctl(epoll_fd, EPOLL_CTL_ADD, fd, &event) == 0, "watch a socket");
    setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    connection->fd = fd;
    return connection;
}

static void enqueue(Queue *queue, Connection *client, long key) {
    check(queue->arrived - queue->responded < QUEUE_MAX, "too many requests");
    queue->requests[queue->arrived % QUEUE_MAX].client = client;
    queue->requests[queue->arrived % QUEUE_MAX].key = key;
    queue->arrived++;
}

static long number_of(Word key) {
    long number = 0;
    for (size_t i = 0; i < key.size; i++) {
        if (key.data[i] >= '0' && key.data[i] <= '9') number = 10 * number + key.data[i] - '0';
        check(number < KEYS_MAX, "too many keys");
    }
    return number;
}

/* Read a line such as "$3". Return what follows it, or NULL if it is incomplete. */
static const char *read_length(const char *at, const char *end, size_t *length) {
    const char *line_end = at < end ? memchr(at, '\n', end - at) : NULL;
    if (!line_end) return NULL;
    *length = strtoul(at + 1, NULL, 10);
    return line_end + 1;
}

/* Handle the command that begins at `start`. Return what follows it, or NULL if it is incomplete. */
static const char *take_command(Connection *client, const char *start, const char *end) {
    Word words[WORDS_MAX];
    size_t count;
    const char *at = read_length(start, end, &count);
    if (!at) return NULL;
    check(count >= 1 && count <= WORDS_MAX, "an unknown command");
    for (size_t i = 0; i < count; i++) {
        at = read_length(at, end, &words[i].size);
        if (!at || words[i].size + 2 > (size_t)(end - at)) return NULL;
        words[i].data = at;
        at += words[i].size + 2;
    }

    /* PING has one word, GET has two, and SET has three. */
    if (count == 1) {
        output(client, "+PONG\r\n", 7);
    } else if (count == 2) {
        enqueue(&gets, client, number_of(words[1]));
        if (follower_count) output(followers[0], "*1\r\n$4\r\nPING\r\n", 14);
    } else {
        long key = number_of(words[1]);
        check(words[2].size <= VALUE_MAX, "a value is too large");
        memcpy(values[key].data, words[2].data, words[2].size);
        values[key].size = words[2].size;
        append(&unwritten, start, at - start);
        enqueue(&sets, client, key);
        for (int i = 0; i < follower_count; i++) output(followers[i], start, at - start);
    }
    return at;
}

/* Count the "+OK" or "+PONG" that begins at `start`. Return as `take_command` does. */
static const char *take_response(Connection *follower, const char *start, const char *end) {
    const char *line_end = memchr(start, '\n', end - start);
    if (!line_end) return NULL;
    if (start[1] == 'O') {
        follower->synced++;
    } else {
        follower->confirmed++;
    }
    return line_end + 1;
}

static void receive(Connection *connection) {
    Buffer *input = &connection->input;
    ssize_t size = recv(connection->fd, input->data + input->size, BUFFER_SIZE - input->size, 0);
    if (size <= 0) {
        close(connection->fd);
        connection->fd = -1;
        return;
    }
    const char *at = input->data, *end = input->data + input->size + size, *next;
    while ((next = (connection->is_follower ? take_response : take_command)(connection, at, end))) at = next;
    input->size = end - at;
    memmove(input->data, at, input->size);
}

static void sync_log(void) {
    check(write(log_fd, unwritten.data, unwritten.size) == (ssize_t)unwritten.size, "write the log");
    check(fdatasync(log_fd) == 0, "sync the log");
    unwritten.size = 0;
}

static void respond_to_sets(void) {
    long ready = follower_count ? 0 : sets.arrived;
    for (int i = 0; i < follower_count; i++) {
        if (followers[i]->synced > ready) ready = followers[i]->synced;
    }
    for (; sets.responded < ready; sets.responded++) {
        output(sets.requests[sets.responded % QUEUE_MAX].client, "+OK\r\n", 5);
    }
}

static void respond_to_gets(void) {
    long ready = follower_count ? followers[0]->confirmed : gets.arrived;
    for (; gets.responded < ready; gets.responded++) {
        Connection *client = gets.requests[gets.responded % QUEUE_MAX].client;
        long key = gets.requests[gets.responded % QUEUE_MAX].key;
        char head[32];
        output(client, head, snprintf(head, sizeof head, "$%zu\r\n", values[key].size));
        output(client, values[key].data, values[key].size);
        output(client, "\r\n", 2);
    }
}

int main(int count, char **arguments) {
    check(count >= 3 && count <= 3 + FOLLOWERS_MAX, "usage: server LOG LISTENER [FOLLOWER...]");
    log_fd = open(arguments[1], O_WRONLY | O_CREAT | O_APPEND, 0600);
    check(log_fd >= 0, "open the log");
    epoll_fd = epoll_create1(0);
    Connection *listener = watch(atoi(arguments[2]));
    for (; follower_count < count - 3; follower_count++) {
        followers[follower_count] = watch(atoi(arguments[3 + follower_count]));
        followers[follower_count]->is_follower = true;
    }

    while (true) {
        struct epoll_event events[EVENTS_MAX];
        int ready = epoll_wait(epoll_fd, events, EVENTS_MAX, -1);
        for (int i = 0; i < ready; i++) {
            if (events[i].data.ptr == listener) {
                watch(accept(listener->fd, NULL, NULL));
            } else {
                receive(events[i].data.ptr);
            }
        }
        if (unwritten.size) {
            /* The followers sync at the same time as this process. */
            send_output();
            sync_log();
        }
        respond_to_sets();
        respond_to_gets();
        send_output();
    }
}
