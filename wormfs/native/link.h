/* One connection whose frames the threads send and receive.
 *
 * At most one thread *owns* a link at a time, and only the owner uses its socket. A thread never waits for the peer.
 * Received frames go to the inbox, which Python empties; requests for chunks may go to server.c instead, and
 * their replies to plans.c or batches.c. */
#pragma once
#include "formats.h"
#include "pool.h"
#include "transport.h"

/* A frame that is being received, or is in the inbox. */
struct incoming {
    struct item item;
    struct frame_header header;
    struct buffer *data;   /* the raw data of a request */
    size_t received_bytes; /* the raw data of a reply, as far as it was expected */
    uint8_t *checksums;    /* of these bytes, for one target after the other */
    size_t checksums_bytes;
    size_t size; /* of `bytes` */
    uint8_t bytes[]; /* header and message; of a frame that breaks the protocol only the header */
};

struct call;
struct plan;

/* A frame in the send queue. */
struct outgoing {
    struct item item;
    uint64_t ticket;     /* names it for `link_withdraw` */
    void *lent;          /* for the one who has lent the memory of its parts. With this, it ends in `sent` */
    struct buffer *data; /* is given back with it */
    bool is_begun, signals;
    int next, count;
    struct iovec parts[];
};

/* Where the raw data of a reply belongs. It is used once. */
struct expectation {
    struct item item;
    uint64_t request_id;
    void *lent;
    struct plan *plan; /* see plans.h. With one, it has one target, and the link frees it */
    struct call *call; /* see batches.h. With one, the call frees it */
    bool is_used;
    int count;
    struct iovec targets[];
};

struct rights;

struct link {
    struct job job;
    struct watch watch;
    struct transport transport;
    int signal; /* an eventfd: Python has something to take */
    int references;
    size_t message_max_bytes;
    struct rights *rights; /* see server.h */
    bool is_server;

    bool is_started, is_owned, is_scheduled, is_closed;
    bool is_readable, is_writable;
    bool owes_signal, is_signalled, signals_progress;
    int pauses;

    struct queue output, sent;
    size_t output_bytes;
    int send_error; /* an errno; nothing is sent any more */

    struct queue inbox, expectations;
    size_t inbox_bytes;
    bool has_ended; /* nothing is received any more */
    int receive_error; /* 0: the peer has closed the connection, or broken the protocol */

    /* Only the owner uses the rest, or a caller who has paused the link. */
    struct incoming *incoming;
    struct expectation *filling;
    size_t position; /* in the frame that is being received */
    size_t staged_start, staged_end, staging_bytes;
    uint8_t staging[];
};

/* `received`: bytes that were read from the connection before. NULL: see errno. The caller keeps the descriptor. */
struct link *link_open(int descriptor, const struct transport *transport, bool is_server, size_t message_max_bytes,
                       const void *received, size_t size);
void link_start(struct link *link);
/* Then no thread uses the socket, or lent memory, and its plans have failed. The caller empties `sent` and `expectations`. */
void link_close(struct link *link);
void link_unreference(struct link *link);

/* Let a thread do what there is to do. */
void link_schedule(struct link *link);
/* Do it in this thread of the pool, unless another one is at it. */
void link_run(struct link *link);
/* Send a short queue in this thread, which is Python's. Leaves everything else to the pool. */
void link_flush(struct link *link);

/* Needs no lock. The first part is a copy of `head`, or space for so many bytes. NULL: no memory. */
struct outgoing *outgoing_new(const void *head, size_t size, int more_parts);
void link_enqueue(struct link *link, struct outgoing *outgoing);
/* False: it is broken, or its peer has stopped reading. */
bool link_takes_calls(const struct link *link);
/* Move a frame to `sent` now. If it is begun, a copy of its rest is sent. False: none of it was or will be sent. */
bool link_withdraw(struct link *link, uint64_t ticket);

/* Returns the expectation, whose targets are not written any more; NULL if there is none, or if it has an owner. */
struct expectation *link_forget(struct link *link, uint64_t request_id);

void link_deliver(struct link *link, struct incoming *incoming);
struct incoming *link_take(struct link *link);
void incoming_free(struct incoming *incoming);
/* Whether it is the reply to a GetChunk for this range, and all its bytes have their checksums. */
bool is_sound_get_reply(const struct incoming *reply, uint32_t offset_bytes, size_t size);
