#define _GNU_SOURCE
#include "batches.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

/* Puts leave in the order in which they began, because a spinning disk lays chunks out as they arrive. */
static struct queue unsent;
static unsigned unsent_generation;

/* Python counts its own tickets from 1. */
static uint64_t ticket_of(const struct call *call)
{
    return call->request_id | 1ULL << 63;
}

bool call_prepare(struct call *call, uint32_t method, uint32_t timeout_ms, struct span message)
{
    bool is_put = call->batch->is_put;
    size_t sums_bytes = is_put ? checksums_bytes(call->chunk.iov_len) : 0;
    uint8_t field[PUT_CHECKSUMS_START_MAX_BYTES];
    size_t field_bytes = is_put ? pack_put_checksums_start(sums_bytes, field) : 0;
    struct frame_header header = {
        .kind = KIND_REQUEST,
        .method = method,
        .request_id = call->request_id,
        .timeout_ms = timeout_ms,
        .message_bytes = message.size + field_bytes + sums_bytes,
        .data_bytes = is_put ? call->chunk.iov_len : 0,
    };

    call->request = outgoing_new(NULL, FRAME_HEADER_BYTES + header.message_bytes, is_put);
    call->expectation = malloc(sizeof *call->expectation + sizeof(struct iovec));
    if (!call->request || !call->expectation)
        return false;
    uint8_t *frame = call->request->parts[0].iov_base;
    pack_frame_header(&header, frame);
    memcpy(mempcpy(frame + FRAME_HEADER_BYTES, message.bytes, message.size), field, field_bytes);
    call->request->ticket = ticket_of(call);
    *call->expectation = (struct expectation){.request_id = call->request_id, .call = call, .count = !is_put};
    *(is_put ? &call->request->parts[1] : call->expectation->targets) = call->chunk;
    return true;
}

static void send_requests(struct batch *batch)
{
    for (struct call *call = batch->calls; call < batch->calls + batch->count; call++) {
        link_enqueue(call->link, call->request);
        call->request = NULL;
        link_schedule(call->link);
    }
}

static void send_prepared(void)
{
    while (unsent.count) {
        struct batch *first = (void *)((char *)unsent.first - offsetof(struct batch, turn));

        if (first->is_preparing)
            return;
        queue_pop(&unsent);
        send_requests(first);
    }
}

/* The checksums of a put are the end of its message. */
static uint8_t *checksums_of(const struct call *call)
{
    const struct iovec *frame = call->request->parts;

    return (uint8_t *)frame->iov_base + frame->iov_len - checksums_bytes(call->chunk.iov_len);
}

static void prepare_puts(struct job *job)
{
    struct batch *batch = (void *)job;
    struct call *calls = batch->calls;
    size_t size = calls->chunk.iov_len;
    uint8_t *chunks[BATCH_CALLS_MAX];

    pool_unlock();
    for (int at = 0; at < batch->count; at++)
        chunks[at] = calls[at].chunk.iov_base;
    if (batch->encode)
        batch->encode(size, batch->k, batch->count - batch->k, batch->tables, chunks, chunks + batch->k);
    for (int at = 0; at < batch->count; at++)
        if (at && chunks[at] == chunks[0]) /* a copy */
            memcpy(checksums_of(&calls[at]), checksums_of(calls), checksums_bytes(size));
        else
            block_checksums(chunks[at], size, checksums_of(&calls[at]));
    pool_lock();
    batch->is_preparing = false;
    send_prepared();
    pool_announce();
}

int batch_begin(struct batch *batch)
{
    for (int at = 0; at < batch->count; at++)
        if (!link_takes_calls(batch->calls[at].link))
            return EAGAIN;
    if (!(batch->notice = calloc(1, sizeof *batch->notice + FRAME_HEADER_BYTES)))
        return ENOMEM;
    for (int at = 0; at < batch->count; at++)
        queue_append(&batch->calls[at].link->expectations, batch->calls[at].expectation);
    batch->unanswered = batch->count;
    batch->began_ns = now_ns();
    if ((batch->is_preparing = batch->is_put)) {
        if (unsent_generation != pool_generation())
            unsent = (struct queue){0};
        unsent_generation = pool_generation();
        queue_append(&unsent, &batch->turn);
        batch->job.run = prepare_puts;
        pool_submit(&batch->job);
        pool_wake();
    } else {
        send_requests(batch);
    }
    return 0;
}

void call_answered(struct call *call, struct incoming *reply)
{
    struct batch *batch = call->batch;
    struct incoming *notice = batch->notice;

    free(call->expectation);
    call->expectation = NULL;
    if (!(call->reply = reply))
        return; /* Python closes links itself */
    call->ended_ns = now_ns();
    call->is_sound = batch->is_put ? reply->header.kind == KIND_REPLY && !reply->header.data_bytes
                                   : is_sound_get_reply(reply, batch->offset_bytes, call->chunk.iov_len);
    if (notice && (!--batch->unanswered || !call->is_sound)) {
        notice->header = (struct frame_header){.kind = KIND_CANCEL, .request_id = call->request_id};
        notice->size = FRAME_HEADER_BYTES;
        pack_frame_header(&notice->header, notice->bytes);
        link_deliver(call->link, notice);
        batch->notice = NULL;
    }
}

void call_hand_over(struct call *call)
{
    if (call->expectation)
        call->expectation->call = NULL;
    call->expectation = NULL;
    if (call->reply && !call->link->is_closed) {
        link_deliver(call->link, call->reply);
        link_schedule(call->link);
        call->reply = NULL;
    }
}

void batch_end(struct batch *batch)
{
    if (queue_discard(&unsent, &batch->turn))
        send_prepared();
    if (batch->is_preparing && !pool_withdraw(&batch->job))
        while (batch->is_preparing)
            pool_await();
    for (struct call *call = batch->calls; call < batch->calls + batch->count; call++) {
        if (batch->began_ns) {
            free(link_forget(call->link, call->request_id));
            link_withdraw(call->link, ticket_of(call));
        }
        free(call->expectation);
        free(call->request);
        incoming_free(call->reply);
    }
    free(batch->notice);
}
