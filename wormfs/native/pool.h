/* The threads of a process, the queue of their jobs, and the buffers that they reuse.
 *
 * One lock protects all shared state of the library. A function needs it unless its comment says otherwise. Nobody
 * holds it during I/O, or while waiting for Python's global lock. */
#pragma once
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* A queue of structs whose first member is a `struct item`. All zeros: empty. */
struct item {
    struct item *next;
};

struct queue {
    struct item *first, *last;
    size_t count;
};

void queue_append(struct queue *queue, void *item);
void *queue_pop(struct queue *queue);
/* `before`: the item that precedes it, or NULL. */
void queue_remove(struct queue *queue, void *before, void *item);
/* Finds the item itself. False: it is not in the queue. */
bool queue_discard(struct queue *queue, void *item);

#define FOR_EACH(type, each, before, queue)                                                                          \
    for (type *before = NULL, *each = (void *)(queue)->first; each; before = each, each = (void *)((struct item *)before)->next)

struct job {
    struct item item;
    void (*run)(struct job *job);
};

/* A descriptor that the threads wait for. */
struct watch {
    int descriptor;
    uint32_t events; /* those that it is armed for; it is disarmed when one occurs */
    void (*notify)(struct watch *watch, uint32_t events);
};

void pool_lock(void);
void pool_unlock(void);

/* Start up to so many threads. Those between `pool_begin_blocking` and its end do not count. Returns 0 or an errno. */
int pool_start(int limit);
/* Changes in the child of a fork. Objects from before belong to the parent, and the child must not use them. */
unsigned pool_generation(void);

/* A thread of the pool takes its own jobs next. Other callers, and threads that have more to do, call pool_wake. */
void pool_submit(struct job *job);
void pool_wake(void);
/* False: it is not queued; a thread may be running it. */
bool pool_withdraw(struct job *job);

int pool_watch(struct watch *watch); /* returns 0 or an errno */
void pool_arm(struct watch *watch, uint32_t events);
void pool_unwatch(struct watch *watch);

/* Around a call that may hang. False: no other thread could be started to serve the links meanwhile. */
bool pool_begin_blocking(void);
void pool_end_blocking(void);

/* Around each use of OpenSSL or of a socket. False: the process exits, and OpenSSL may be gone. */
bool pool_begin_transfer(void);
void pool_end_transfer(void);
/* Release the lock until some transfer has ended, or `pool_announce` is called. */
void pool_await(void);
void pool_announce(void);

#define HEADROOM_BYTES (32 << 10) /* before a buffer's data, for the header of a chunk file */
#define PAGE_BYTES 4096
#define HUGE_PAGE_BYTES (2 << 20)

/* `data` is aligned to pages. The bytes up to the next page border may be used, too. */
struct buffer {
    struct item item;
    uint8_t *data;
    int size_class;
};

static inline size_t whole_pages(size_t size)
{
    return (size + PAGE_BYTES - 1) & -(size_t)PAGE_BYTES;
}

struct buffer *buffer_take(size_t size); /* releases the lock meanwhile; NULL: no memory */
void buffer_give_back(struct buffer *buffer);
void buffers_free_idle(void);

int64_t now_ns(void);
