/* What the threads need to serve requests for chunks: the node's keys, the callers' rights, and queues for the disks.
 *
 * The threads only know the case in which all is well. Any other request goes to Python as it came, and Python does
 * it again: it alone refuses, reports damage, and takes a disk offline. */
#pragma once
#include <linux/limits.h>

#include "link.h"

#define KEYS_MAX 8
#define BOUNDS_MAX 32

enum method { GET_CHUNK, PUT_CHUNK, FORWARD_CHUNK, METHOD_COUNT };

struct key {
    uint32_t number;
    size_t size;
    uint8_t secret[SECRET_MAX_BYTES];
};

/* What the threads have served of one method: as core/timings.py. */
struct counts {
    uint64_t buckets[BOUNDS_MAX + 1], served_bytes;
    double total_s;
};

/* One node. */
struct server {
    int references;
    uint32_t methods[METHOD_COUNT]; /* their numbers in frames */
    int readers_max;                /* for each disk */
    size_t long_bytes;
    double seek_s, bytes_s; /* of a sound spinning disk */
    struct queue disks;     /* see reads.h. None is removed: a thread may hang in it */
    struct queue writers;   /* see writes.h */
    uint64_t fence;         /* the threads store no chunk of a stripe up to this id */
    struct key keys[KEYS_MAX];
    int key_count;
    double bounds_s[BOUNDS_MAX];
    int bound_count;
    struct counts counts[METHOD_COUNT];
    struct parity_table parity;
};

struct share {
    uint32_t number;
    bool is_writable;
};

/* What a link's client may do. */
struct rights {
    struct server *server;
    bool may_call[METHOD_COUNT];
    char *identity; /* NULL: it may use all chunks; else it needs capabilities for one of the shares */
    size_t share_count;
    struct share shares[];
};

/* True: the frame is now a job. */
bool server_take(struct link *link, struct incoming *incoming);

void rights_free(struct rights *rights);
void server_unreference(struct server *server);

/* --- for reads.c and writes.c --- */

/* The first member of a read or a write, which was allocated with malloc. */
struct request {
    struct job job;
    struct link *link;
    struct incoming *frame;
    enum method method;
    int64_t received_ns;
    bool is_cancelled;
    struct capability capability;
    struct key key;
};

/* Find the key that a capability names, if its share lets the client do this. True also if it needs none. */
bool request_find_key(struct request *request, struct span capability);
/* Releases the lock meanwhile. `place`: as in core/auth/capabilities.py. */
bool request_is_permitted(const struct request *request, const struct chunk_key *key, uint64_t place);
bool request_is_wanted(const struct request *request);
/* Needs no lock. The header of a reply. */
void request_pack_reply(const struct request *request, size_t message_bytes, size_t data_bytes,
                        uint8_t bytes[FRAME_HEADER_BYTES]);
void request_count(const struct request *request, size_t size);
void request_leave_to_python(struct request *request);
void request_free(struct request *request);

/* What the threads have done on a disk: as store/io_meter.py. */
struct usage {
    int64_t busy_ns, done_ns;
};

/* The reads, or the writes, of one disk. */
struct lane {
    struct queue waiting;
    int admitted; /* jobs that are queued in the pool, or running */
    int timed;    /* calls under way */
    int64_t counted_ns;
    struct usage usage;
};

void lane_admit(struct lane *lane, int jobs_max);
void lane_cancel(struct lane *lane, const struct link *link, uint64_t request_id);
/* Around calls whose time counts for the disk's speed. Both take the lock themselves. */
int64_t lane_begin_call(struct lane *lane);
void lane_end_call(struct lane *lane, int64_t began_ns, double expected_s);
struct usage lane_take_usage(struct lane *lane);

/* Where store/layout.py has a chunk. They need no lock. False: the path is too long. */
bool path_by_stripe(char path[PATH_MAX], const char *chunks_path, const struct chunk_key *key);
bool path_by_file(char path[PATH_MAX], const char *chunks_path, const struct chunk_key *key);
