/* Serves users' requests for chunks without Python.
 *
 * The threads only know the case in which all is well. Any other request goes to Python as it came, and Python does
 * it again: it alone refuses, reports damage, and takes a disk offline. Nothing is cached here, so nothing is stale
 * after a chunk was deleted or replaced. */
#pragma once
#include "link.h"

#define KEYS_MAX 8
#define BOUNDS_MAX 32

/* What the threads have done on a disk: as store/io_meter.py. */
struct usage {
    int64_t busy_ns, done_ns;
};

struct disk {
    struct item item;
    uint32_t number;
    char *chunks_path, *cluster_id; /* they never change: a disk that has moved gets another struct */
    bool is_served;
    bool takes_direct; /* O_DIRECT works here */
    int readers; /* jobs that are queued or running */
    struct queue waiting;
    int timed; /* calls under way */
    int64_t counted_ns;
    struct usage usage;
};

struct key {
    uint32_t number;
    size_t size;
    uint8_t secret[SECRET_MAX_BYTES];
};

/* What the threads have served: as core/timings.py. */
struct counts {
    uint64_t buckets[BOUNDS_MAX + 1], served_bytes;
    double total_s;
};

/* One node's disks. */
struct server {
    int references;
    uint32_t method; /* of GetChunk */
    int readers_max; /* for each disk */
    size_t long_bytes;
    double seek_s, bytes_s; /* of a sound spinning disk */
    struct queue disks;     /* none is removed: a thread may hang in it */
    struct key keys[KEYS_MAX];
    int key_count;
    double bounds_s[BOUNDS_MAX];
    int bound_count;
    struct counts counts;
};

/* The right of a link's client to read chunks. */
struct reader {
    struct server *server;
    bool is_revoked;
    char *identity; /* NULL: it may read all chunks; else it needs capabilities for one of the shares */
    size_t share_count;
    uint32_t shares[];
};

/* True: the frame is now a job. */
bool reads_take(struct link *link, struct incoming *incoming);

/* False: no memory. */
bool disk_serve(struct server *server, uint32_t number, const char *chunks_path, const char *cluster_id,
                bool takes_direct);
/* Leave a disk to Python, with the requests that wait for it. */
void disk_stop(struct server *server, uint32_t number);
struct usage disk_take_usage(struct server *server, uint32_t number);

void reader_free(struct reader *reader);
void server_unreference(struct server *server);
