#define _GNU_SOURCE
#include "writes.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/param.h>
#include <sys/syscall.h>
#include <unistd.h>

#define NO_REPLACE 1 /* RENAME_NOREPLACE */

struct write {
    struct request request;
    struct writer *writer;
    struct put_request put;
    struct allowance allowance; /* a copy: the disk's may change while the lock is released */
    uint64_t ticket;
    size_t counted_bytes;
    int64_t began_ns;
    bool is_unsupported;
};

/* --- one chunk file; without the lock ---------------------------------------------------------------------- */

/* As `Put.is_long` in store/chunk_writer.py. */
static bool is_long(const struct write *write)
{
    uint64_t index = write->put.fields.stripe_index;
    bool is_pack = index >= (uint64_t)1 << 62 && !(uint32_t)index;

    return write->put.fields.length_bytes >= write->writer->server->long_bytes && !is_pack;
}

/* Whether the chunk's folder exists, and the chunk does not. The rename checks the latter again. */
static bool is_new(const struct write *write, const char *target)
{
    char path[PATH_MAX];

    if (!path_by_file(path, write->writer->chunks_path, &write->put.fields.key) || !access(path, F_OK) ||
        errno != ENOENT)
        return false;
    *strrchr(strcpy(path, target), '/') = 0;
    return !access(path, F_OK);
}

/* With O_DIRECT as far as the device takes it. To pad and truncate would make the kernel read the last page back. */
static bool write_all(int descriptor, const uint8_t *bytes, size_t size, bool is_direct)
{
    size_t done = 0;

    if (is_direct) {
        ssize_t count = pwrite(descriptor, bytes, size - size % PAGE_BYTES, 0);

        if (count < 0 && errno != EINVAL)
            return false;
        done = count < 0 ? 0 : count;
        if (done < size && fcntl(descriptor, F_SETFL, O_WRONLY))
            return false;
    }
    for (ssize_t count; done < size; done += count)
        if ((count = pwrite(descriptor, bytes + done, size - done, done)) <= 0)
            return false;
    return true;
}

/* Write the header and the data. Returns the descriptor, or -1. */
static int write_file(const struct write *write, const struct placed *placed, const char *temporary)
{
    uint8_t *header = write->request.frame->data->data - CHUNK_HEADER_BYTES;
    int flags = O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC | (placed->is_direct ? O_DIRECT : 0);
    int descriptor = open(temporary, flags, 0600);

    if (descriptor < 0 ||
        write_all(descriptor, header, CHUNK_HEADER_BYTES + placed->fields.length_bytes, placed->is_direct))
        return descriptor;
    close(descriptor);
    unlink(temporary);
    return -1;
}

/* Write the file and rename it. Returns whether `placed` has its descriptor.
 *
 * The steps are timed apart, as in store/chunk_writer.py. A rename in memory must not excuse a slow write. */
static bool place_file(struct write *write, struct placed *placed)
{
    const struct server *server = write->writer->server;
    struct lane *lane = &write->writer->lane;
    char temporary[PATH_MAX];

    if (snprintf(temporary, PATH_MAX, "%s/t%" PRIx64, write->writer->temporary_path, write->ticket) >= PATH_MAX)
        return false;
    int64_t began_ns = lane_begin_call(lane);
    placed->descriptor = is_new(write, placed->path) ? write_file(write, placed, temporary) : -1;
    lane_end_call(lane, began_ns, server->seek_s + placed->fields.length_bytes / server->bytes_s);
    if (placed->descriptor < 0)
        return false;
    began_ns = lane_begin_call(lane);
    bool is_placed = !syscall(SYS_renameat2, AT_FDCWD, temporary, AT_FDCWD, placed->path, NO_REPLACE);
    if (!is_placed) {
        write->is_unsupported = errno == EINVAL || errno == ENOSYS;
        close(placed->descriptor);
        unlink(temporary);
    }
    lane_end_call(lane, began_ns, server->seek_s);
    return is_placed;
}

/* It outlives the frame, so it has a copy of the message. */
static struct placed *placed_new(const struct write *write, const char *path)
{
    const uint8_t *message = write->request.frame->bytes + FRAME_HEADER_BYTES;
    size_t size = write->request.frame->header.message_bytes;
    struct placed *placed = malloc(sizeof *placed + size + strlen(path) + 1);

    if (!placed)
        return NULL;
    *placed = (struct placed){
        .fields = write->put.fields,
        .series = write->allowance.series,
        .ticket = write->ticket,
        .counted_bytes = write->counted_bytes,
        .is_direct = write->allowance.takes_direct && is_long(write),
        .is_awaited = !(write->put.defers_flush && write->allowance.defers),
    };
    placed->path = strcpy(mempcpy(placed->message, message, size), path);
    placed->fields.cluster_id.bytes = placed->message + (write->put.fields.cluster_id.bytes - message);
    placed->fields.checksums.bytes = placed->message + (write->put.fields.checksums.bytes - message);
    return placed;
}

/* NULL: leave it to Python. */
static struct placed *store(struct write *write)
{
    const struct chunk_fields *fields = &write->put.fields;
    const struct server *server = write->writer->server;
    uint8_t *data = write->request.frame->data->data, found[8 * CHUNK_CHECKSUMS_MAX];
    char path[PATH_MAX];
    struct placed *placed = NULL;

    block_checksums(data, fields->length_bytes, found);
    if (memcmp(found, fields->checksums.bytes, fields->checksums.size))
        return NULL;
    pack_chunk_header(fields, &server->parity, data - CHUNK_HEADER_BYTES);
    if (path_by_stripe(path, write->writer->chunks_path, &fields->key) && (placed = placed_new(write, path)) &&
        !place_file(write, placed)) {
        free(placed);
        placed = NULL;
    }
    return placed;
}

/* --- requests ---------------------------------------------------------------------------------------------- */

static void unreference(struct writer *writer)
{
    if (--writer->references)
        return;
    server_unreference(writer->server);
    free(writer->chunks_path);
    free(writer->temporary_path);
    free(writer->cluster_id);
    free(writer);
}

static void signal_python(struct writer *writer)
{
    if (!writer->is_signalled && writer->signal >= 0) /* with the lock: Python may close the descriptor */
        eventfd_write(writer->signal, 1);
    writer->is_signalled = true;
}

/* `ticket`: 0 for a durable chunk. */
static void answer(struct write *write, uint64_t ticket)
{
    struct outgoing *reply = outgoing_new(NULL, FRAME_HEADER_BYTES + PUT_REPLY_MAX_BYTES, 0);

    if (!reply) {
        request_leave_to_python(&write->request);
        return;
    }
    uint8_t *bytes = reply->parts[0].iov_base;
    size_t size = pack_put_reply(ticket, bytes + FRAME_HEADER_BYTES);
    request_pack_reply(&write->request, size, 0, bytes);
    reply->parts[0].iov_len = FRAME_HEADER_BYTES + size;
    request_count(&write->request, write->put.fields.length_bytes);
    link_enqueue(write->request.link, reply);
}

static void free_write(struct write *write)
{
    struct writer *writer = write->writer;

    request_free(&write->request);
    unreference(writer);
}

static bool may_begin(const struct write *write)
{
    return !write->writer->is_stopped && write->put.fields.key.stripe_id > write->writer->server->fence;
}

/* Store the chunk with the lock released. While it is listed as running, a delete knows that it may yet appear. */
static struct placed *store_listed(struct write *write)
{
    struct writer *writer = write->writer;
    struct write **slot = writer->running;

    while (*slot)
        slot++;
    *slot = write;
    write->began_ns = now_ns();
    write->allowance = writer->allowance;
    write->ticket = writer->next_ticket++;
    pool_unlock();
    struct placed *placed = store(write);
    pool_lock();
    if (placed && writer->is_stopped) { /* nobody would flush it. Python writes it again */
        pool_unlock();
        close(placed->descriptor);
        free(placed);
        placed = NULL;
        pool_lock();
    }
    *slot = NULL;
    writer->is_unsupported |= write->is_unsupported;
    return placed;
}

/* A chunk is listed before its ticket is sent, so Python finds every ticket that a client has. */
static void list_placed(struct writer *writer, struct placed *placed)
{
    placed->placed_ns = now_ns();
    queue_append(&writer->placed, placed);
    writer->placed_bytes += placed->counted_bytes;
    if (placed->is_awaited || 2 * writer->placed_bytes >= writer->allowance.size)
        signal_python(writer);
}

static void run_write(struct job *job)
{
    struct write *write = (void *)job;
    struct writer *writer = write->writer;
    const struct chunk_key *key = &write->put.fields.key;
    uint64_t place = (uint64_t)(key->index + 1) << 32 | writer->number;
    struct placed *placed = NULL;

    if (request_is_wanted(&write->request) && request_is_permitted(&write->request, key, place) && may_begin(write) &&
        pool_begin_blocking()) {
        placed = store_listed(write);
        pool_end_blocking();
    }
    writer->lane.admitted--;
    lane_admit(&writer->lane, WRITES_AT_ONCE);
    pool_wake();
    if (!placed) {
        writer->held_bytes -= write->counted_bytes;
        request_leave_to_python(&write->request);
    } else if (list_placed(writer, placed), placed->is_awaited) {
        queue_append(&writer->awaited, write);
        return;
    } else {
        answer(write, write->ticket);
    }
    link_run(write->request.link);
    free_write(write);
}

static struct writer *find_writer(const struct server *server, const struct put_request *put)
{
    struct span id = put->fields.cluster_id;

    FOR_EACH(struct writer, each, before, &server->writers)
        if (each->number == put->disk && !each->is_stopped && !each->is_unsupported &&
            id.size == strlen(each->cluster_id) && !memcmp(id.bytes, each->cluster_id, id.size))
            return each;
    return NULL;
}

bool writes_take(struct request *request)
{
    const struct incoming *frame = request->frame;
    struct put_request put;
    struct writer *writer;
    struct write *write;

    if (!frame->data ||
        !parse_put_request(frame->bytes + FRAME_HEADER_BYTES, frame->header.message_bytes, frame->header.data_bytes,
                           &put) ||
        !(writer = find_writer(request->link->rights->server, &put)))
        return false;
    size_t size = put.fields.length_bytes, least = writer->allowance.chunk_bytes, counted = size > least ? size : least;
    if (writer->held_bytes + counted > writer->allowance.size || !request_find_key(request, put.capability) ||
        !(write = malloc(sizeof *write)))
        return false;
    *write = (struct write){.request = *request, .writer = writer, .put = put, .counted_bytes = counted};
    write->request.job.run = run_write;
    writer->references++;
    writer->held_bytes += counted;
    queue_append(&writer->lane.waiting, write);
    lane_admit(&writer->lane, WRITES_AT_ONCE);
    return true;
}

/* --- for Python -------------------------------------------------------------------------------------------- */

struct writer *writer_open(struct server *server, uint32_t number, const char *chunks_path, const char *temporary_path,
                           const char *cluster_id)
{
    struct writer *writer = malloc(sizeof *writer);

    if (!writer)
        return NULL;
    *writer = (struct writer){
        .server = server,
        .references = 1,
        .number = number,
        .chunks_path = strdup(chunks_path),
        .temporary_path = strdup(temporary_path),
        .cluster_id = strdup(cluster_id),
        .signal = -1,
        .is_stopped = true,
    };
    server->references++;
    if (!writer->chunks_path || !writer->temporary_path || !writer->cluster_id ||
        (writer->signal = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK)) < 0) {
        int error = errno;

        unreference(writer);
        errno = error;
        return NULL;
    }
    queue_append(&server->writers, writer);
    return writer;
}

void writer_allow(struct writer *writer, struct allowance allowance)
{
    if (allowance.series != writer->allowance.series)
        writer->next_ticket = allowance.series;
    writer->allowance = allowance;
    writer->is_stopped = false;
}

static void give_up(struct write *write)
{
    request_leave_to_python(&write->request);
    link_schedule(write->request.link);
    free_write(write);
}

void writer_stop(struct writer *writer)
{
    if (writer->is_stopped)
        return;
    writer->is_stopped = true;
    for (struct write *write; (write = queue_pop(&writer->lane.waiting)); give_up(write))
        writer->held_bytes -= write->counted_bytes;
    signal_python(writer);
}

struct queue writer_take_placed(struct writer *writer)
{
    struct queue placed = writer->placed;
    eventfd_t count;

    if (writer->is_signalled)
        eventfd_read(writer->signal, &count);
    writer->is_signalled = false;
    writer->held_bytes -= writer->placed_bytes;
    /* They count until Python has listed them, and renews the allowance. */
    writer->allowance.size -= MIN(writer->placed_bytes, writer->allowance.size);
    writer->placed_bytes = 0;
    writer->placed = (struct queue){0};
    return placed;
}

void writer_answer(struct writer *writer, uint64_t ticket, bool is_durable)
{
    FOR_EACH(struct write, write, before, &writer->awaited)
        if (write->ticket == ticket) {
            queue_remove(&writer->awaited, before, write);
            if (!is_durable || write->put.fields.key.stripe_id <= writer->server->fence) {
                give_up(write);
                return;
            }
            answer(write, 0);
            link_flush(write->request.link);
            free_write(write);
            return;
        }
}

int writer_running(const struct writer *writer, struct chunk_key keys[WRITES_AT_ONCE], int64_t *since_ns)
{
    int count = 0;

    *since_ns = now_ns();
    for (int at = 0; at < WRITES_AT_ONCE; at++)
        if (writer->running[at]) {
            keys[count++] = writer->running[at]->put.fields.key;
            *since_ns = writer->running[at]->began_ns < *since_ns ? writer->running[at]->began_ns : *since_ns;
        }
    return count;
}

void writer_close(struct writer *writer)
{
    while (writer->awaited.count)
        give_up(queue_pop(&writer->awaited));
    queue_discard(&writer->server->writers, writer);
    close(writer->signal);
    writer->signal = -1;
    unreference(writer);
}
