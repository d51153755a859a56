#define _GNU_SOURCE
#include "server.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "libraries.h"
#include "reads.h"
#include "writes.h"

#define LAYOUT_1_FOLDERS 1000

bool server_take(struct link *link, struct incoming *incoming)
{
    const struct frame_header *header = &incoming->header;
    struct server *server = link->rights->server;
    struct request request = {.link = link, .frame = incoming};

    if (header->kind == KIND_CANCEL) {
        FOR_EACH(struct disk, disk, before, &server->disks)
            lane_cancel(&disk->lane, link, header->request_id);
        FOR_EACH(struct writer, writer, before, &server->writers)
            lane_cancel(&writer->lane, link, header->request_id);
    }
    while (request.method < METHOD_COUNT && server->methods[request.method] != header->method)
        request.method++;
    if (header->kind != KIND_REQUEST || request.method == METHOD_COUNT || !link->rights->may_call[request.method] ||
        header->message_bytes > BLOCK_BYTES)
        return false;
    request.received_ns = now_ns();
    bool is_taken = request.method == GET_CHUNK ? reads_take(&request) : writes_take(&request);
    link->references += is_taken;
    explicit_bzero(&request.key, sizeof request.key);
    return is_taken;
}

void rights_free(struct rights *rights)
{
    if (rights) {
        server_unreference(rights->server);
        free(rights->identity);
        free(rights);
    }
}

void server_unreference(struct server *server)
{
    if (--server->references)
        return;
    while (server->disks.count)
        disk_free(queue_pop(&server->disks));
    explicit_bzero(server, sizeof *server);
    free(server);
}

/* --- requests ---------------------------------------------------------------------------------------------- */

bool request_find_key(struct request *request, struct span capability)
{
    const struct rights *rights = request->link->rights;
    bool has_share = false;

    if (!rights->identity)
        return true;
    if (!parse_capability(capability.bytes, capability.size, &request->capability))
        return false;
    for (size_t at = 0; at < rights->share_count; at++)
        has_share |= rights->shares[at].number == request->capability.share &&
                     (request->method == GET_CHUNK || rights->shares[at].is_writable);
    for (int at = 0; has_share && at < rights->server->key_count; at++)
        if (rights->server->keys[at].number == request->capability.key_number) {
            request->key = rights->server->keys[at];
            return true;
        }
    return false;
}

bool request_is_permitted(const struct request *request, const struct chunk_key *key, uint64_t place)
{
    const char *identity = request->link->rights->identity;

    if (!identity || !pool_begin_transfer())
        return !identity;
    pool_unlock();
    bool is_proved = proves(&request->capability, request->key.secret, request->key.size, identity, key, place);
    pool_lock();
    pool_end_transfer();
    return is_proved;
}

bool request_is_wanted(const struct request *request)
{
    return !request->link->is_closed && !request->is_cancelled &&
           now_ns() - request->received_ns < request->frame->header.timeout_ms * 1000000LL;
}

void request_pack_reply(const struct request *request, size_t message_bytes, size_t data_bytes,
                        uint8_t bytes[FRAME_HEADER_BYTES])
{
    struct frame_header header = {
        .kind = KIND_REPLY,
        .method = HELD_BACK,
        .request_id = request->frame->header.request_id,
        .timeout_ms = (now_ns() - request->received_ns) / 1000, /* in a reply: the microseconds that it took */
        .message_bytes = message_bytes,
        .data_bytes = data_bytes,
    };

    pack_frame_header(&header, bytes);
}

void request_count(const struct request *request, size_t size)
{
    struct server *server = request->link->rights->server;
    struct counts *counts = &server->counts[request->method];
    double took_s = (now_ns() - request->received_ns) / 1e9;
    int bucket = 0;

    while (bucket < server->bound_count && server->bounds_s[bucket] < took_s)
        bucket++;
    counts->buckets[bucket]++;
    counts->total_s += took_s;
    counts->served_bytes += size;
}

void request_leave_to_python(struct request *request)
{
    if (request_is_wanted(request)) {
        link_deliver(request->link, request->frame);
        request->frame = NULL;
    }
}

void request_free(struct request *request)
{
    incoming_free(request->frame);
    link_unreference(request->link);
    explicit_bzero(&request->key, sizeof request->key);
    free(request);
}

/* --- the queue of a disk ----------------------------------------------------------------------------------- */

void lane_admit(struct lane *lane, int jobs_max)
{
    for (; lane->waiting.count && lane->admitted < jobs_max; lane->admitted++)
        pool_submit(queue_pop(&lane->waiting));
}

void lane_cancel(struct lane *lane, const struct link *link, uint64_t request_id)
{
    FOR_EACH(struct request, each, before, &lane->waiting)
        each->is_cancelled |= each->link == link && each->frame->header.request_id == request_id;
}

static int64_t count_busy(struct lane *lane)
{
    int64_t now = now_ns();

    lane->usage.busy_ns += lane->timed ? now - lane->counted_ns : 0;
    return lane->counted_ns = now;
}

int64_t lane_begin_call(struct lane *lane)
{
    pool_lock();
    int64_t began_ns = count_busy(lane);
    lane->timed++;
    pool_unlock();
    return began_ns;
}

void lane_end_call(struct lane *lane, int64_t began_ns, double expected_s)
{
    pool_lock();
    int64_t took_ns = count_busy(lane) - began_ns, expected_ns = 1e9 * expected_s;
    lane->timed--;
    lane->usage.done_ns += took_ns < expected_ns ? took_ns : expected_ns;
    pool_unlock();
}

struct usage lane_take_usage(struct lane *lane)
{
    count_busy(lane);
    struct usage usage = lane->usage;
    lane->usage = (struct usage){0};
    return usage;
}

/* --- paths ------------------------------------------------------------------------------------------------- */

bool path_by_stripe(char path[PATH_MAX], const char *chunks_path, const struct chunk_key *key)
{
    return snprintf(path, PATH_MAX, "%s/%011" PRIx64 "/%03" PRIx64 "/%016" PRIx64 "-%016" PRIx64 ".%02" PRIu32,
                    chunks_path, key->stripe_id >> 20, key->stripe_id >> 8 & 0xfff, key->file, key->stripe_id,
                    key->index) < PATH_MAX;
}

bool path_by_file(char path[PATH_MAX], const char *chunks_path, const struct chunk_key *key)
{
    uint8_t file[8];

    put_big_endian(file, sizeof file, key->file);
    return snprintf(path, PATH_MAX, "%s/%03" PRIu64 "/%016" PRIx64 "/%016" PRIx64 ".%02" PRIu32, chunks_path,
                    xxh3(file, sizeof file) % LAYOUT_1_FOLDERS, key->file, key->stripe_id, key->index) < PATH_MAX;
}
