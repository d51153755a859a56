#define _GNU_SOURCE
#include "reads.h"

#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define WAITING_MAX 64 /* for one disk; Python's limits hold for further requests */

struct read {
    struct request request;
    struct disk *disk;
    struct get_request get;
    bool takes_direct; /* a copy: the disk's may change while the lock is released */
    /* The result: [start, end) of the chunk's data. The header lies before it in the buffer. */
    size_t start, end;
    struct buffer *buffer;
};

/* --- one chunk file; without the lock ---------------------------------------------------------------------- */

static int open_chunk(const struct read *read)
{
    char path[PATH_MAX];
    int descriptor = -1;

    if (path_by_stripe(path, read->disk->chunks_path, &read->get.key))
        descriptor = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK);
    if (descriptor < 0 && path_by_file(path, read->disk->chunks_path, &read->get.key))
        descriptor = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK);
    return descriptor;
}

/* Widen the range to checksum blocks, as store/chunk_reader.py does. */
static bool choose_range(struct read *read, size_t length)
{
    size_t offset = read->get.offset_bytes, wanted = read->get.length_bytes;
    uint64_t end = wanted ? ((uint64_t)offset + wanted + BLOCK_BYTES - 1) / BLOCK_BYTES * BLOCK_BYTES : length;

    read->start = offset / BLOCK_BYTES * BLOCK_BYTES;
    read->end = end < length ? end : length;
    return offset < length;
}

/* The one call whose time counts for the disk's speed. */
static bool read_timed(struct read *read, int descriptor, uint8_t *target, size_t position, size_t size, bool is_direct)
{
    const struct server *server = read->request.link->rights->server;
    struct iovec part = {target, is_direct ? whole_pages(size) : size};
    int64_t began_ns = lane_begin_call(&read->disk->lane);
    ssize_t got = preadv2(descriptor, &part, 1, position, 0);

    lane_end_call(&read->disk->lane, began_ns, server->seek_s + size / server->bytes_s);
    return got == (ssize_t)size;
}

static bool read_range(struct read *read, int descriptor)
{
    size_t size = read->end - read->start, position = CHUNK_HEADER_BYTES + read->start;
    bool is_long = size >= read->request.link->rights->server->long_bytes, is_direct = is_long && read->takes_direct;

    pool_lock();
    read->buffer = buffer_take(size);
    pool_unlock();
    if (!read->buffer)
        return false;
    uint8_t *header = read->buffer->data - CHUNK_HEADER_BYTES;
    posix_fadvise(descriptor, 0, 0, POSIX_FADV_RANDOM); /* the client reads ahead, over all disks at once */
    if (read->start && !is_long)
        posix_fadvise(descriptor, position, size, POSIX_FADV_WILLNEED); /* it arrives while the header is read */
    if (read->start && pread(descriptor, header, CHUNK_HEADER_BYTES, 0) != CHUNK_HEADER_BYTES)
        return false;
    if (is_direct && fcntl(descriptor, F_SETFL, O_DIRECT))
        return false;
    return read->start ? read_timed(read, descriptor, read->buffer->data, position, size, is_direct)
                       : read_timed(read, descriptor, header, 0, CHUNK_HEADER_BYTES + size, is_direct);
}

/* Returns the checksums of the range, if the file is the requested chunk and the range has them. */
static const uint8_t *verify(const struct read *read, size_t length)
{
    const struct chunk_key *key = &read->get.key;
    const char *cluster_id = read->disk->cluster_id;
    uint8_t found[8 * CHUNK_CHECKSUMS_MAX];
    struct chunk_fields header;

    if (!parse_chunk_header(read->buffer->data - CHUNK_HEADER_BYTES, &header) || header.length_bytes != length ||
        header.key.file != key->file || header.key.stripe_id != key->stripe_id || header.key.index != key->index ||
        header.cluster_id.size != strlen(cluster_id) || memcmp(header.cluster_id.bytes, cluster_id, strlen(cluster_id)))
        return NULL;
    const uint8_t *written = header.checksums.bytes + checksums_bytes(read->start);
    block_checksums(read->buffer->data, read->end - read->start, found);
    return memcmp(found, written, checksums_bytes(read->end - read->start)) ? NULL : written;
}

static struct outgoing *make_reply(const struct read *read, const uint8_t *checksums)
{
    size_t size = read->end - read->start;
    struct outgoing *reply = outgoing_new(NULL, FRAME_HEADER_BYTES + GET_REPLY_OVERHEAD_BYTES + checksums_bytes(size), 1);

    if (!reply)
        return NULL;
    uint8_t *bytes = reply->parts[0].iov_base;
    size_t message_bytes = pack_get_reply(read->start, checksums, checksums_bytes(size), bytes + FRAME_HEADER_BYTES);
    request_pack_reply(&read->request, message_bytes, size, bytes);
    reply->parts[0].iov_len = FRAME_HEADER_BYTES + message_bytes;
    reply->parts[1] = (struct iovec){read->buffer->data, size};
    return reply;
}

/* NULL: leave it to Python. */
static struct outgoing *serve(struct read *read)
{
    struct stat status;
    int descriptor = open_chunk(read);

    if (descriptor < 0)
        return NULL;
    bool is_read = !fstat(descriptor, &status) && S_ISREG(status.st_mode) && status.st_size > CHUNK_HEADER_BYTES &&
                   status.st_size <= CHUNK_HEADER_BYTES + CHUNK_MAX_BYTES &&
                   choose_range(read, status.st_size - CHUNK_HEADER_BYTES) && read_range(read, descriptor);
    close(descriptor);
    const uint8_t *checksums = is_read ? verify(read, status.st_size - CHUNK_HEADER_BYTES) : NULL;
    return checksums ? make_reply(read, checksums) : NULL;
}

/* --- the queue of a disk ----------------------------------------------------------------------------------- */

static void run_read(struct job *job)
{
    struct read *read = (void *)job;
    struct link *link = read->request.link;
    struct outgoing *reply = NULL;

    if (request_is_wanted(&read->request) && request_is_permitted(&read->request, &read->get.key, 0) &&
        read->disk->is_served && pool_begin_blocking()) {
        read->takes_direct = read->disk->takes_direct;
        pool_unlock();
        reply = serve(read);
        pool_lock();
        pool_end_blocking();
    }
    read->disk->lane.admitted--;
    lane_admit(&read->disk->lane, link->rights->server->readers_max);
    pool_wake();
    if (reply) {
        request_count(&read->request, read->end - read->start);
        reply->data = read->buffer;
        link_enqueue(link, reply);
    } else {
        buffer_give_back(read->buffer);
        request_leave_to_python(&read->request);
    }
    link_run(link);
    request_free(&read->request);
}

static struct disk *find_disk(const struct server *server, uint32_t number)
{
    FOR_EACH(struct disk, disk, before, &server->disks)
        if (disk->number == number && disk->is_served)
            return disk;
    return NULL;
}

bool reads_take(struct request *request)
{
    const struct incoming *frame = request->frame;
    struct server *server = request->link->rights->server;
    struct get_request get;
    struct disk *disk;
    struct read *read;

    if (frame->header.data_bytes ||
        !parse_get_request(frame->bytes + FRAME_HEADER_BYTES, frame->header.message_bytes, &get) ||
        !(disk = find_disk(server, get.disk)) || disk->lane.waiting.count >= WAITING_MAX ||
        !request_find_key(request, get.capability) || !(read = malloc(sizeof *read)))
        return false;
    *read = (struct read){.request = *request, .disk = disk, .get = get};
    read->request.job.run = run_read;
    queue_append(&disk->lane.waiting, read);
    lane_admit(&disk->lane, server->readers_max);
    return true;
}

void disk_free(struct disk *disk)
{
    free(disk->chunks_path);
    free(disk->cluster_id);
    free(disk);
}

bool disk_serve(struct server *server, uint32_t number, const char *chunks_path, const char *cluster_id,
                bool takes_direct)
{
    struct disk *disk = NULL;

    FOR_EACH(struct disk, each, before, &server->disks)
        if (each->number == number && !strcmp(each->chunks_path, chunks_path) && !strcmp(each->cluster_id, cluster_id))
            disk = each;
    if (!disk || !disk->is_served)
        disk_stop(server, number);
    if (!disk) {
        if (!(disk = malloc(sizeof *disk)))
            return false;
        *disk = (struct disk){.number = number, .chunks_path = strdup(chunks_path), .cluster_id = strdup(cluster_id)};
        if (!disk->chunks_path || !disk->cluster_id) {
            disk_free(disk);
            return false;
        }
        queue_append(&server->disks, disk);
    }
    disk->takes_direct = takes_direct;
    return disk->is_served = true;
}

void disk_stop(struct server *server, uint32_t number)
{
    struct disk *disk = find_disk(server, number);

    if (!disk)
        return;
    disk->is_served = false;
    for (struct request *request; (request = queue_pop(&disk->lane.waiting)); request_free(request)) {
        request_leave_to_python(request);
        link_schedule(request->link);
    }
}

struct usage disk_take_usage(struct server *server, uint32_t number)
{
    struct usage usage = {0};

    FOR_EACH(struct disk, disk, before, &server->disks)
        if (disk->number == number) {
            struct usage taken = lane_take_usage(&disk->lane);

            usage = disk->is_served ? taken : usage;
        }
    return usage;
}
