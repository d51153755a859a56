#define _GNU_SOURCE
#include "link.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/socket.h>
#include <unistd.h>

#include "batches.h"
#include "plans.h"
#include "server.h"

#define STAGING_BYTES (32 << 10)
#define STEP_BYTES (512 << 10) /* for one call of the transport: whoever pauses the link waits for it */
#define STEPS_IN_TURN 4        /* then other links get the thread */
#define PARTS_MAX 64
#define SHORT_BYTES (16 << 10) /* to send so much costs about as much as to wake a thread */
/* Backpressure: at these limits of the inbox, or of a server's output, no further frame is begun. */
#define QUEUE_MAX_BYTES (16 << 20)
#define QUEUE_MAX_FRAMES 1024

#define MIN(a, b) ((a) < (b) ? (a) : (b))

/* --- sending ----------------------------------------------------------------------------------------------- */

struct outgoing *outgoing_new(const void *head, size_t size, int more_parts)
{
    size_t own_bytes = sizeof(struct outgoing) + (1 + more_parts) * sizeof(struct iovec);
    struct outgoing *made = malloc(own_bytes + size);

    if (made) {
        *made = (struct outgoing){.count = 1 + more_parts};
        made->parts[0] = (struct iovec){(uint8_t *)made + own_bytes, size};
        if (head)
            memcpy(made->parts[0].iov_base, head, size);
    }
    return made;
}

static size_t unsent_bytes(const struct outgoing *outgoing)
{
    size_t size = 0;

    for (int at = outgoing->next; at < outgoing->count; at++)
        size += outgoing->parts[at].iov_len;
    return size;
}

static void finish(struct link *link, struct outgoing *outgoing)
{
    link->owes_signal |= outgoing->signals;
    buffer_give_back(outgoing->data);
    if (outgoing->lent)
        queue_append(&link->sent, outgoing);
    else
        free(outgoing);
}

static void drop_output(struct link *link, int error)
{
    link->send_error = link->send_error ? link->send_error : error;
    while (link->output.count)
        finish(link, queue_pop(&link->output));
    link->output_bytes = 0;
}

/* What the peer has sent before is still received: a notice must be served even if its client is dead. */
static void fail_sending(struct link *link, int error)
{
    drop_output(link, error);
    shutdown(link->watch.descriptor, SHUT_RDWR);
    link->owes_signal = true;
}

void link_enqueue(struct link *link, struct outgoing *outgoing)
{
    if (link->send_error) {
        finish(link, outgoing);
    } else {
        link->output_bytes += unsent_bytes(outgoing);
        queue_append(&link->output, outgoing);
    }
}

bool link_takes_calls(const struct link *link)
{
    return !link->has_ended && !link->send_error && link->output.count < QUEUE_MAX_FRAMES;
}

/* TLS must not be given only the first byte of a frame (rpc/ssl_records.py), so a part is cut late or not at all. */
static int gather(struct link *link, struct iovec *parts, size_t *size)
{
    int count = 0;

    FOR_EACH(struct outgoing, each, before, &link->output)
        for (int at = each->next; at < each->count; at++) {
            if (count == PARTS_MAX || *size >= STEP_BYTES)
                return count;
            parts[count] = (struct iovec){each->parts[at].iov_base, MIN(each->parts[at].iov_len, STEP_BYTES)};
            *size += parts[count++].iov_len;
        }
    return count;
}

static void note_sent(struct link *link, size_t size)
{
    link->output_bytes -= size;
    link->owes_signal |= link->signals_progress;
    while (size) {
        struct outgoing *first = (void *)link->output.first;
        struct iovec *part = &first->parts[first->next];
        size_t taken = MIN(size, part->iov_len);

        first->is_begun = true;
        *part = (struct iovec){(uint8_t *)part->iov_base + taken, part->iov_len - taken};
        size -= taken;
        if (!part->iov_len && ++first->next == first->count)
            finish(link, queue_pop(&link->output));
    }
}

static void send_some(struct link *link)
{
    struct iovec parts[PARTS_MAX];
    size_t size = 0;
    int count = gather(link, parts, &size);

    link->is_writable = false; /* before the call: an event may come during it */
    pool_unlock();
    ssize_t sent = link->transport.send(link->transport.connection, parts, count);
    pool_lock();
    link->is_writable |= sent == (ssize_t)size;
    if (sent >= 0)
        note_sent(link, sent);
    else if (sent != -EAGAIN)
        fail_sending(link, -sent);
}

/* --- receiving --------------------------------------------------------------------------------------------- */

void incoming_free(struct incoming *incoming)
{
    if (incoming) {
        buffer_give_back(incoming->data);
        free(incoming->checksums);
        free(incoming);
    }
}

static size_t held_bytes(const struct incoming *incoming)
{
    return incoming->size + (incoming->data ? incoming->header.data_bytes : 0);
}

void link_deliver(struct link *link, struct incoming *incoming)
{
    queue_append(&link->inbox, incoming);
    link->inbox_bytes += held_bytes(incoming);
    link->owes_signal = true;
}

static void end_input(struct link *link, int error)
{
    link->has_ended = link->owes_signal = true;
    link->receive_error = error;
}

static bool takes_frames(const struct link *link)
{
    /* A client always reads. If both sides waited for their output, they would wait for ever. */
    bool is_behind = link->output_bytes > QUEUE_MAX_BYTES || link->output.count >= QUEUE_MAX_FRAMES;

    return link->inbox_bytes < QUEUE_MAX_BYTES && link->inbox.count < QUEUE_MAX_FRAMES &&
           !(link->is_server && is_behind);
}

static bool wants_input(const struct link *link)
{
    return !link->has_ended && (link->incoming || takes_frames(link));
}

static size_t staged_bytes(const struct link *link)
{
    return link->staged_end - link->staged_start;
}

static bool can_use_staged(const struct link *link)
{
    return staged_bytes(link) >= (link->incoming ? 1 : FRAME_HEADER_BYTES);
}

static struct expectation *claim_expectation(struct link *link, uint64_t request_id)
{
    FOR_EACH(struct expectation, each, before, &link->expectations)
        if (each->request_id == request_id && !each->is_used) {
            each->is_used = true;
            return each;
        }
    return NULL;
}

static void begin_frame(struct link *link)
{
    const uint8_t *bytes = link->staging + link->staged_start;
    struct frame_header header;
    bool is_sound = parse_frame_header(bytes, &header) && header.message_bytes <= link->message_max_bytes;
    size_t size = FRAME_HEADER_BYTES + (is_sound ? header.message_bytes : 0);
    struct incoming *incoming = malloc(sizeof *incoming + size);

    if (!incoming) {
        end_input(link, ENOMEM);
        return;
    }
    *incoming = (struct incoming){.header = header, .size = size};
    memcpy(incoming->bytes, bytes, FRAME_HEADER_BYTES);
    if (!is_sound) { /* Python reads the header again, and says what is wrong */
        link_deliver(link, incoming);
        end_input(link, 0);
        return;
    }
    link->staged_start += link->position = FRAME_HEADER_BYTES;
    link->incoming = incoming;
    if (header.data_bytes && !link->is_server && header.kind == KIND_REPLY)
        link->filling = claim_expectation(link, header.request_id);
    else if (header.data_bytes && link->is_server && !(incoming->data = buffer_take(header.data_bytes)))
        end_input(link, ENOMEM);
}

/* Where the next bytes of the frame belong. Without an address they are dropped. */
static struct iovec next_target(const struct link *link)
{
    struct incoming *incoming = link->incoming;

    if (link->position < incoming->size)
        return (struct iovec){incoming->bytes + link->position, incoming->size - link->position};
    size_t done = link->position - incoming->size, left = incoming->header.data_bytes - done;
    if (incoming->data)
        return (struct iovec){incoming->data->data + done, left};
    for (int at = 0; link->filling && at < link->filling->count; done -= link->filling->targets[at++].iov_len) {
        const struct iovec *target = &link->filling->targets[at];

        if (done < target->iov_len)
            return (struct iovec){(uint8_t *)target->iov_base + done, MIN(target->iov_len - done, left)};
    }
    return (struct iovec){NULL, left};
}

/* Needs no lock. Without memory there are no checksums, and Python computes them. */
static void add_checksums(struct incoming *incoming, const struct expectation *filled)
{
    incoming->checksums = malloc(checksums_bytes(incoming->header.data_bytes) + 8 * filled->count);
    for (int at = 0; at < filled->count; at++) {
        size_t size = MIN(filled->targets[at].iov_len, incoming->header.data_bytes - incoming->received_bytes);

        if (incoming->checksums)
            block_checksums(filled->targets[at].iov_base, size, incoming->checksums + incoming->checksums_bytes);
        incoming->checksums_bytes += checksums_bytes(size);
        incoming->received_bytes += size;
    }
}

/* No parser is needed: a sound reply is the very message that a node packs for the bytes that have come. */
bool is_sound_get_reply(const struct incoming *reply, uint32_t offset_bytes, size_t size)
{
    uint8_t wanted[GET_REPLY_OVERHEAD_BYTES + 8 * CHUNK_CHECKSUMS_MAX];

    if (reply->header.kind != KIND_REPLY || reply->header.data_bytes != size || !reply->checksums ||
        reply->checksums_bytes > 8 * CHUNK_CHECKSUMS_MAX)
        return false;
    size = pack_get_reply(offset_bytes, reply->checksums, reply->checksums_bytes, wanted);
    return size == reply->header.message_bytes && !memcmp(wanted, reply->bytes + FRAME_HEADER_BYTES, size);
}

/* Takes the expectation of the plan or the batch that waits for this reply or error. */
static struct expectation *take_planned(struct link *link, const struct frame_header *header)
{
    FOR_EACH(struct expectation, each, before, &link->expectations)
        if (each->request_id == header->request_id && (each->plan || each->call) &&
            (header->kind == KIND_REPLY || header->kind == KIND_ERROR)) {
            queue_remove(&link->expectations, before, each);
            return each;
        }
    return NULL;
}

/* Returns whether the frame has become a job. */
static bool end_frame(struct link *link)
{
    struct incoming *incoming = link->incoming;

    if (link->filling) {
        pool_unlock();
        add_checksums(incoming, link->filling);
        pool_lock();
    }
    link->incoming = NULL;
    link->filling = NULL;
    struct expectation *planned = take_planned(link, &incoming->header);
    if (planned && planned->call) {
        call_answered(planned->call, incoming);
        return false;
    }
    bool is_job = planned ? plan_take_reply(planned, incoming) : link->rights && server_take(link, incoming);
    free(planned);
    if (!is_job)
        link_deliver(link, incoming);
    return is_job;
}

/* One call of the transport. Long targets are filled directly; else one call takes in many short frames. */
static void receive_some(struct link *link)
{
    struct iovec target = link->incoming ? next_target(link) : (struct iovec){0};
    bool is_direct = target.iov_base && target.iov_len >= STAGING_BYTES / 2;

    if (!is_direct) {
        link->staged_end = staged_bytes(link);
        memmove(link->staging, link->staging + link->staged_start, link->staged_end);
        link->staged_start = 0;
        target = (struct iovec){link->staging + link->staged_end, link->staging_bytes - link->staged_end};
    }
    size_t wanted = MIN(target.iov_len, STEP_BYTES);
    link->is_readable = false;
    pool_unlock();
    ssize_t received = link->transport.receive(link->transport.connection, target.iov_base, wanted);
    pool_lock();
    link->is_readable |= received == (ssize_t)wanted; /* TLS may hold more, for which no event comes */
    if (received > 0)
        *(is_direct ? &link->position : &link->staged_end) += received;
    else if (received != -EAGAIN)
        end_input(link, -received);
}

/* Turn the bytes that are here into frames. Returns whether some have become jobs. */
static bool use_received(struct link *link)
{
    bool has_jobs = false;

    while (wants_input(link)) {
        struct iovec target = link->incoming ? next_target(link) : (struct iovec){0};

        if (link->incoming && !target.iov_len) {
            has_jobs |= end_frame(link);
        } else if (!can_use_staged(link)) {
            break;
        } else if (!link->incoming) {
            begin_frame(link);
        } else {
            size_t size = MIN(target.iov_len, staged_bytes(link));

            if (target.iov_base)
                memcpy(target.iov_base, link->staging + link->staged_start, size);
            link->staged_start += size;
            link->position += size;
        }
    }
    return has_jobs;
}

/* --- whose turn it is -------------------------------------------------------------------------------------- */

static bool can_send(const struct link *link)
{
    return link->output.count && link->is_writable;
}

static bool can_receive(const struct link *link)
{
    return wants_input(link) && (link->is_readable || can_use_staged(link));
}

static bool is_free(const struct link *link)
{
    return !link->is_owned && !link->is_closed && !link->pauses;
}

/* After each change of a link: a thread gets its work, or else the link waits for its socket. */
static void settle(struct link *link)
{
    if (!is_free(link) || link->is_scheduled)
        return;
    if (can_send(link) || can_receive(link) || link->owes_signal) {
        link->is_scheduled = true;
        link->references++;
        pool_submit(&link->job);
    } else {
        pool_arm(&link->watch, (wants_input(link) ? EPOLLIN : 0) | (link->output.count ? EPOLLOUT : 0));
    }
}

void link_schedule(struct link *link)
{
    settle(link);
    pool_wake();
}

static bool own(struct link *link)
{
    if (!is_free(link) || !pool_begin_transfer())
        return false;
    return link->is_owned = true;
}

static void send_signal(struct link *link)
{
    bool is_new = link->owes_signal && !link->is_signalled;

    link->owes_signal = false;
    if (is_new) {
        link->is_signalled = true;
        pool_unlock();
        eventfd_write(link->signal, 1);
        pool_lock();
    }
}

static void disown(struct link *link)
{
    link->is_owned = false;
    pool_end_transfer();
    settle(link);
}

void link_run(struct link *link)
{
    bool has_jobs = false;

    if (!own(link))
        return;
    for (int step = 0; step < STEPS_IN_TURN && !link->pauses && !has_jobs; step++) {
        if (can_send(link))
            send_some(link);
        if (can_receive(link) && !can_use_staged(link))
            receive_some(link);
        has_jobs = use_received(link);
        send_signal(link);
    }
    disown(link);
}

void link_flush(struct link *link)
{
    if (can_send(link) && link->output_bytes <= SHORT_BYTES && own(link)) {
        send_some(link);
        send_signal(link);
        disown(link);
    }
    link_schedule(link);
}

static void run_job(struct job *job)
{
    struct link *link = (void *)job;

    link->is_scheduled = false;
    link_run(link);
    link_unreference(link);
}

static void notify(struct watch *watch, uint32_t events)
{
    struct link *link = (void *)((char *)watch - offsetof(struct link, watch));

    link->is_readable |= !!(events & (EPOLLIN | EPOLLERR | EPOLLHUP));
    link->is_writable |= !!(events & (EPOLLOUT | EPOLLERR | EPOLLHUP));
    settle(link);
}

/* Wait for the owner's current step. Nobody owns the link then, until the lock is released. */
static void pause_link(struct link *link)
{
    link->pauses++;
    while (link->is_owned)
        pool_await();
    link->pauses--;
}

/* --- for Python -------------------------------------------------------------------------------------------- */

struct incoming *link_take(struct link *link)
{
    bool was_stopped = !takes_frames(link);
    struct incoming *incoming = queue_pop(&link->inbox);

    if (incoming)
        link->inbox_bytes -= held_bytes(incoming);
    if (was_stopped)
        link_schedule(link);
    return incoming;
}

static struct outgoing *find_outgoing(struct link *link, uint64_t ticket, struct outgoing **found_before)
{
    FOR_EACH(struct outgoing, each, before, &link->output)
        if (each->ticket == ticket) {
            *found_before = before;
            return each;
        }
    return NULL;
}

static void send_copy_instead(struct link *link, struct outgoing *first)
{
    struct outgoing *copy = outgoing_new(NULL, unsent_bytes(first), 0);

    if (!copy) {
        fail_sending(link, ENOMEM);
        return;
    }
    uint8_t *next = copy->parts[0].iov_base;
    for (int at = first->next; at < first->count; at++)
        next = mempcpy(next, first->parts[at].iov_base, first->parts[at].iov_len);
    copy->is_begun = true;
    copy->item.next = first->item.next;
    link->output.first = &copy->item;
    if (!copy->item.next)
        link->output.last = &copy->item;
    finish(link, first);
}

bool link_withdraw(struct link *link, uint64_t ticket)
{
    struct outgoing *before, *found;

    if (!find_outgoing(link, ticket, &before))
        return true;
    pause_link(link);
    bool is_sent = !(found = find_outgoing(link, ticket, &before)) || found->is_begun;
    if (!is_sent) {
        link->output_bytes -= unsent_bytes(found);
        queue_remove(&link->output, before, found);
        finish(link, found);
    } else if (found) {
        send_copy_instead(link, found);
    }
    link_schedule(link);
    return is_sent;
}

struct expectation *link_forget(struct link *link, uint64_t request_id)
{
    FOR_EACH(struct expectation, each, before, &link->expectations)
        if (each->request_id == request_id) {
            queue_remove(&link->expectations, before, each);
            if (link->filling == each) {
                pause_link(link);
                if (link->filling == each)
                    link->filling = NULL;
                link_schedule(link);
            }
            if (each->call) {
                call_answered(each->call, NULL);
            } else if (each->plan) {
                plan_fail(each->plan);
                free(each);
            } else {
                return each;
            }
            break;
        }
    return NULL;
}

struct link *link_open(int descriptor, const struct transport *transport, bool is_server, size_t message_max_bytes,
                       const void *received, size_t size)
{
    size_t staging_bytes = size > STAGING_BYTES ? size : STAGING_BYTES;
    struct link *link = malloc(sizeof *link + staging_bytes);

    if (!link)
        return NULL;
    *link = (struct link){
        .job.run = run_job,
        .watch = {.descriptor = descriptor, .notify = notify},
        .transport = *transport,
        .signal = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK),
        .references = 1,
        .message_max_bytes = message_max_bytes,
        .is_server = is_server,
        .pauses = 1, /* until Python has set it up */
        .is_readable = true, /* TLS may hold received bytes */
        .is_writable = true,
        .staged_end = size,
        .staging_bytes = staging_bytes,
    };
    memcpy(link->staging, received, size);
    int error = link->signal < 0 ? errno : pool_watch(&link->watch);
    if (error) {
        close(link->signal);
        free(link);
        errno = error;
        return NULL;
    }
    return link;
}

void link_start(struct link *link)
{
    link->pauses -= !link->is_started;
    link->is_started = true;
    link_schedule(link);
}

void link_close(struct link *link)
{
    if (link->is_closed)
        return;
    pause_link(link);
    link->is_closed = link->has_ended = true;
    pool_unwatch(&link->watch);
    close(link->signal);
    drop_output(link, EPIPE);
    incoming_free(link->incoming);
    link->incoming = NULL;
    link->filling = NULL;
    while (link->inbox.count)
        incoming_free(queue_pop(&link->inbox));
    for (size_t left = link->expectations.count; left; left--) {
        struct expectation *first = (void *)link->expectations.first;

        if (first->plan || first->call)
            link_forget(link, first->request_id);
        else
            queue_append(&link->expectations, queue_pop(&link->expectations));
    }
}

void link_unreference(struct link *link)
{
    if (!--link->references) {
        rights_free(link->rights);
        free(link);
    }
}
