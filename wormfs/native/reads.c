#define _GNU_SOURCE
#include "reads.h"

#include <fcntl.h>
#include <inttypes.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "libraries.h"

#define WAITING_MAX 64 /* for one disk; Python's limits hold for further requests */
#define LAYOUT_1_FOLDERS 1000

struct read {
    struct job job;
    struct link *link;
    struct disk *disk;
    struct incoming *frame;
    struct get_request request;
    struct capability capability;
    struct key key;
    int64_t received_ns;
    bool takes_direct; /* a copy: the disk's may change while the lock is released */
    /* The result: [start, end) of the chunk's data. The header lies before it in the buffer. */
    size_t start, end;
    struct buffer *buffer;
};

/* --- one chunk file; without the lock ---------------------------------------------------------------------- */

/* At one of the two paths of store/layout.py. */
static int open_chunk(const struct read *read)
{
    const struct chunk_key *key = &read->request.key;
    char path[PATH_MAX];
    uint8_t file[8];
    int descriptor = -1;

    if (snprintf(path, sizeof path, "%s/%011" PRIx64 "/%03" PRIx64 "/%016" PRIx64 "-%016" PRIx64 ".%02" PRIu32,
                 read->disk->chunks_path, key->stripe_id >> 20, key->stripe_id >> 8 & 0xfff, key->file, key->stripe_id,
                 key->index) < (int)sizeof path)
        descriptor = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK);
    put_big_endian(file, sizeof file, key->file);
    if (descriptor < 0 &&
        snprintf(path, sizeof path, "%s/%03" PRIu64 "/%016" PRIx64 "/%016" PRIx64 ".%02" PRIu32,
                 read->disk->chunks_path, xxh3(file, sizeof file) % LAYOUT_1_FOLDERS, key->file, key->stripe_id,
                 key->index) < (int)sizeof path)
        descriptor = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK);
    return descriptor;
}

/* Widen the range to checksum blocks, as store/chunk_reader.py does. */
static bool choose_range(struct read *read, size_t length)
{
    size_t offset = read->request.offset_bytes, wanted = read->request.length_bytes;
    uint64_t end = wanted ? ((uint64_t)offset + wanted + BLOCK_BYTES - 1) / BLOCK_BYTES * BLOCK_BYTES : length;

    read->start = offset / BLOCK_BYTES * BLOCK_BYTES;
    read->end = end < length ? end : length;
    return offset < length;
}

static void count_busy(struct disk *disk, int64_t now)
{
    disk->usage.busy_ns += disk->timed ? now - disk->counted_ns : 0;
    disk->counted_ns = now;
}

/* The one call whose time counts for the disk's speed. */
static bool read_timed(struct read *read, int descriptor, uint8_t *target, size_t position, size_t size, bool is_direct)
{
    const struct server *server = read->link->reader->server;
    struct iovec part = {target, is_direct ? whole_pages(size) : size};
    int64_t expected_ns = 1e9 * (server->seek_s + size / server->bytes_s), began_ns;

    pool_lock();
    count_busy(read->disk, began_ns = now_ns());
    read->disk->timed++;
    pool_unlock();
    ssize_t got = preadv2(descriptor, &part, 1, position, 0);
    pool_lock();
    count_busy(read->disk, now_ns());
    read->disk->timed--;
    int64_t took_ns = read->disk->counted_ns - began_ns;
    read->disk->usage.done_ns += took_ns < expected_ns ? took_ns : expected_ns;
    pool_unlock();
    return got == (ssize_t)size;
}

static bool read_range(struct read *read, int descriptor)
{
    size_t size = read->end - read->start, position = CHUNK_HEADER_BYTES + read->start;
    bool is_long = size >= read->link->reader->server->long_bytes, is_direct = is_long && read->takes_direct;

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
    const struct chunk_key *key = &read->request.key;
    const char *cluster_id = read->disk->cluster_id;
    uint8_t found[8 * CHUNK_CHECKSUMS_MAX];
    struct chunk_header header;

    if (!parse_chunk_header(read->buffer->data - CHUNK_HEADER_BYTES, &header) || header.length_bytes != length ||
        header.key.file != key->file || header.key.stripe_id != key->stripe_id || header.key.index != key->index ||
        header.cluster_id_bytes != strlen(cluster_id) || memcmp(header.cluster_id, cluster_id, strlen(cluster_id)))
        return NULL;
    const uint8_t *written = header.checksums + checksums_bytes(read->start);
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
    struct frame_header header = {
        .kind = KIND_REPLY,
        .method = HELD_BACK,
        .request_id = read->frame->header.request_id,
        .timeout_ms = (now_ns() - read->received_ns) / 1000, /* in a reply: the microseconds that it took */
        .message_bytes = pack_get_reply(read->start, checksums, checksums_bytes(size), bytes + FRAME_HEADER_BYTES),
        .data_bytes = size,
    };
    pack_frame_header(&header, bytes);
    reply->parts[0].iov_len = FRAME_HEADER_BYTES + header.message_bytes;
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

static void admit_waiting(struct disk *disk, int readers_max)
{
    for (; disk->waiting.count && disk->readers < readers_max; disk->readers++)
        pool_submit(queue_pop(&disk->waiting));
}

static void free_read(struct read *read)
{
    buffer_give_back(read->buffer);
    incoming_free(read->frame);
    link_unreference(read->link);
    explicit_bzero(&read->key, sizeof read->key);
    free(read);
}

static void leave_to_python(struct read *read)
{
    if (!read->link->is_closed) {
        link_deliver(read->link, read->frame);
        read->frame = NULL;
    }
}

static void count_served(struct server *server, const struct read *read)
{
    double took_s = (now_ns() - read->received_ns) / 1e9;
    int bucket = 0;

    while (bucket < server->bound_count && server->bounds_s[bucket] < took_s)
        bucket++;
    server->counts.buckets[bucket]++;
    server->counts.total_s += took_s;
    server->counts.served_bytes += read->end - read->start;
}

static bool is_permitted(const struct read *read)
{
    const char *identity = read->link->reader->identity;

    if (!identity || !pool_begin_transfer())
        return !identity;
    pool_unlock();
    bool is_proved = proves_reading(&read->capability, read->key.secret, read->key.size, identity, &read->request.key);
    pool_lock();
    pool_end_transfer();
    return is_proved;
}

static void run_read(struct job *job)
{
    struct read *read = (void *)job;
    struct link *link = read->link;
    struct server *server = link->reader->server;
    struct outgoing *reply = NULL;
    bool is_wanted = !link->is_closed && now_ns() - read->received_ns < read->frame->header.timeout_ms * 1000000LL;

    if (is_wanted && is_permitted(read) && read->disk->is_served && pool_begin_blocking()) {
        read->takes_direct = read->disk->takes_direct;
        pool_unlock();
        reply = serve(read);
        pool_lock();
        pool_end_blocking();
    }
    read->disk->readers--;
    admit_waiting(read->disk, server->readers_max);
    pool_wake();
    if (reply) {
        count_served(server, read);
        reply->data = read->buffer;
        read->buffer = NULL;
        link_enqueue(link, reply);
    } else if (is_wanted) {
        leave_to_python(read);
    }
    link_run(link);
    free_read(read);
}

static void cancel(struct link *link, uint64_t request_id)
{
    FOR_EACH(struct disk, disk, disk_before, &link->reader->server->disks)
        FOR_EACH(struct read, read, before, &disk->waiting)
            if (read->link == link && read->frame->header.request_id == request_id) {
                queue_remove(&disk->waiting, before, read);
                free_read(read);
                return;
            }
}

/* Find the key that the request's capability names, if that is for one of the reader's shares. */
static bool find_key(const struct reader *reader, struct read *read)
{
    bool has_share = false;

    if (!parse_capability(read->request.capability, read->request.capability_bytes, &read->capability))
        return false;
    for (size_t at = 0; at < reader->share_count; at++)
        has_share |= reader->shares[at] == read->capability.share;
    for (int at = 0; has_share && at < reader->server->key_count; at++)
        if (reader->server->keys[at].number == read->capability.key_number) {
            read->key = reader->server->keys[at];
            return true;
        }
    return false;
}

static struct disk *find_disk(const struct server *server, uint32_t number)
{
    FOR_EACH(struct disk, disk, before, &server->disks)
        if (disk->number == number && disk->is_served)
            return disk;
    return NULL;
}

bool reads_take(struct link *link, struct incoming *incoming)
{
    const struct frame_header *header = &incoming->header;
    const struct reader *reader = link->reader;
    struct read found = {.job.run = run_read, .link = link, .frame = incoming}, *read;

    if (header->kind == KIND_CANCEL)
        cancel(link, header->request_id);
    if (header->kind != KIND_REQUEST || header->method != reader->server->method || header->data_bytes ||
        reader->is_revoked || header->message_bytes > BLOCK_BYTES ||
        !parse_get_request(incoming->bytes + FRAME_HEADER_BYTES, header->message_bytes, &found.request) ||
        !(found.disk = find_disk(reader->server, found.request.disk)) || found.disk->waiting.count >= WAITING_MAX ||
        (reader->identity && !find_key(reader, &found)) || !(read = malloc(sizeof *read)))
        return false;
    *read = found;
    read->received_ns = now_ns();
    link->references++;
    queue_append(&read->disk->waiting, read);
    admit_waiting(read->disk, reader->server->readers_max);
    return true;
}

static void free_disk(struct disk *disk)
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
            free_disk(disk);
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
    while (disk->waiting.count) {
        struct read *read = queue_pop(&disk->waiting);

        leave_to_python(read);
        link_schedule(read->link);
        free_read(read);
    }
}

struct usage disk_take_usage(struct server *server, uint32_t number)
{
    struct usage usage = {0};

    FOR_EACH(struct disk, disk, before, &server->disks)
        if (disk->number == number) {
            count_busy(disk, now_ns());
            usage = disk->is_served ? disk->usage : usage;
            disk->usage = (struct usage){0};
        }
    return usage;
}

void reader_free(struct reader *reader)
{
    if (reader) {
        server_unreference(reader->server);
        free(reader->identity);
        free(reader);
    }
}

void server_unreference(struct server *server)
{
    if (--server->references)
        return;
    while (server->disks.count)
        free_disk(queue_pop(&server->disks));
    explicit_bzero(server, sizeof *server);
    free(server);
}
