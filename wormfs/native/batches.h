/* The requests for the chunks of one stripe, which the threads send and whose replies they collect.
 *
 * Python wakes once for a batch: when all replies are sound, or at the first one that is not. It then gets a frame of
 * the kind CANCEL with the id of that request. It may take any call over, and gets its reply as for its own calls. */
#pragma once
#include "link.h"

/* ec_encode_data of ISA-L. */
typedef void encode_function(int length, int k, int rows, const uint8_t *tables, uint8_t **data, uint8_t **parity);

#define BATCH_CALLS_MAX 255
#define ENCODER_TABLE_BYTES 32 /* for each factor of the matrix */

struct call {
    struct batch *batch;
    struct link *link;
    uint64_t request_id;
    struct iovec chunk;
    struct outgoing *request;        /* until it is queued */
    struct expectation *expectation; /* until the reply comes, the link closes, or Python takes the call over */
    struct incoming *reply;
    bool is_sound;
    int64_t ended_ns;
};

struct batch {
    struct job job;
    struct item turn; /* in the queue of puts that are not sent yet */
    bool is_put, is_preparing;
    uint32_t offset_bytes;   /* of gets */
    encode_function *encode; /* of puts: fills all chunks behind the first k. NULL: they are complete */
    const uint8_t *tables;
    int k;
    struct incoming *notice; /* until it is delivered */
    int64_t began_ns;
    int count, unanswered;
    struct call calls[];
};

/* Needs no lock. Makes the request and the expectation of a call that has its other fields. False: no memory.
 * `message`: of a put without the checksums. */
bool call_prepare(struct call *call, uint32_t method, uint32_t timeout_ms, struct span message);

/* Returns 0 or an errno. Call `batch_end` in either case. */
int batch_begin(struct batch *batch);
/* Then no thread uses the chunks. Frees all but the batch itself. */
void batch_end(struct batch *batch);

/* The link has removed the call's expectation. `reply`: NULL if none will come. */
void call_answered(struct call *call, struct incoming *reply);
void call_hand_over(struct call *call);
