/* Stores users' chunks (server.h): checks them, writes them, and gives them their names.
 *
 * The threads flush nothing. Python takes each placed chunk with its descriptor, and flushes it in a round
 * (store/native_puts.py). A deferred put is answered at once, with a ticket; any other when Python says so.
 * They never replace a file, and make no folder. */
#pragma once
#include "server.h"

#define WRITES_AT_ONCE 4 /* on one disk */

/* Which puts the threads take now. */
struct allowance {
    size_t size;        /* the limit on the bytes that Python has not taken over yet */
    size_t chunk_bytes; /* a shorter chunk counts as so long, because it keeps a descriptor open */
    uint64_t series;    /* the first ticket. A new one starts the count again */
    bool takes_direct;  /* O_DIRECT works here */
    bool defers;        /* false: no client gets a ticket */
};

/* A chunk under its name, not flushed. */
struct placed {
    struct item item;
    struct chunk_fields fields; /* they point into `message` */
    int descriptor;
    uint64_t series, ticket;
    size_t counted_bytes;
    int64_t placed_ns;
    bool is_direct, is_awaited;
    char *path;
    uint8_t message[];
};

struct write;

/* One disk. */
struct writer {
    struct item item;
    struct server *server;
    int references;
    uint32_t number;
    char *chunks_path, *temporary_path, *cluster_id;
    int signal; /* an eventfd: Python is to take the placed chunks. -1 once it is closed */
    bool is_signalled;
    bool is_stopped, is_unsupported; /* the latter: the file system cannot rename without replacing */
    struct allowance allowance;
    uint64_t next_ticket;
    size_t held_bytes, placed_bytes; /* as the allowance counts: of all chunks, and of those in `placed` */
    struct lane lane;
    struct write *running[WRITES_AT_ONCE];
    struct queue placed, awaited;
};

/* True: a copy of the request is now a job. */
bool writes_take(struct request *request);

/* NULL: see errno. It takes no put before `writer_allow`. */
struct writer *writer_open(struct server *server, uint32_t number, const char *chunks_path, const char *temporary_path,
                           const char *cluster_id);
void writer_allow(struct writer *writer, struct allowance allowance);
/* Leave the disk to Python, until the next `writer_allow`. No chunk is added to `placed` meanwhile. */
void writer_stop(struct writer *writer);
/* The caller closes their descriptors, and frees them. */
struct queue writer_take_placed(struct writer *writer);
/* The flush of an awaited chunk has ended. After a failure, or if it may be deleted, Python gets the request. */
void writer_answer(struct writer *writer, uint64_t ticket, bool is_durable);
/* Lists the chunks that threads are writing, and returns their number. `since_ns`: when the first one began. */
int writer_running(const struct writer *writer, struct chunk_key keys[WRITES_AT_ONCE], int64_t *since_ns);
/* Ends Python's reference. The caller has taken the placed chunks after `writer_stop`. */
void writer_close(struct writer *writer);
