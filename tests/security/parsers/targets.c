/* libFuzzer targets for all that the data threads parse. -DTARGET=name chooses one; run.sh builds and runs them.
 *
 * Inputs get right CRCs where a fuzzer would never find them. The pool has no threads here: the target runs its jobs.
 */
#define _GNU_SOURCE
#include <assert.h>
#include <pthread.h>

#define pthread_create(...) 0
#include "buffers.c"
#include "formats.c"
#include "libraries.c"
#include "link.c"
#include "plans.c"
#include "pool.c"
#include "reads.c"
#include "server.c"
#include "writes.c"

static void frame_header(const uint8_t *input, size_t size)
{
    uint8_t bytes[FRAME_HEADER_BYTES] = {0}, packed[FRAME_HEADER_BYTES];
    struct frame_header header;

    memcpy(bytes, input, MIN(size, sizeof bytes));
    if (size < sizeof bytes)
        put_big_endian(bytes + FRAME_CHECKED_BYTES, 4, crc32_of(0, bytes, FRAME_CHECKED_BYTES));
    if (parse_frame_header(bytes, &header)) {
        pack_frame_header(&header, packed);
        assert(!memcmp(bytes, packed, sizeof bytes));
    }
}

static void get_request(const uint8_t *input, size_t size)
{
    struct get_request request;

    if (parse_get_request(input, size, &request) && request.capability.bytes)
        assert(request.capability.bytes >= input && request.capability.bytes + request.capability.size <= input + size);
}

/* The first three bytes are the length of the data. A request that is accepted must make a header that is, too. */
static void put_request(const uint8_t *input, size_t size)
{
    static const struct parity_table table;
    uint8_t block[CHUNK_HEADER_BYTES];
    struct put_request request;
    struct chunk_fields read, *asked = &request.fields;

    if (size < 3 || !parse_put_request(input + 3, size - 3, big_endian(input, 3), &request))
        return;
    pack_chunk_header(asked, &table, block);
    assert(parse_chunk_header(block, &read) && read.length_bytes == big_endian(input, 3));
    assert(read.k == asked->k && read.m == asked->m && read.key.index == asked->key.index && read.codec == asked->codec);
    assert(!memcmp(read.checksums.bytes, asked->checksums.bytes, asked->checksums.size));
}

static void chunk_header(const uint8_t *input, size_t size)
{
    uint8_t block[CHUNK_HEADER_BYTES] = {0};
    struct chunk_fields header;

    memcpy(block, input, MIN(size, sizeof block));
    put_big_endian(block + AT_CRC, 4, header_crc(block));
    if (parse_chunk_header(block, &header)) {
        assert(header.checksums.bytes + checksums_bytes(header.length_bytes) <= block + PROTECTED_END);
        assert(header.cluster_id.bytes + header.cluster_id.size <= block + AT_FILE);
    }
}

static void capability(const uint8_t *input, size_t size)
{
    struct capability parsed;

    if (parse_capability(input, size, &parsed))
        assert(!proves(&parsed, (const uint8_t *)"secret", 6, "client/laptop", &(struct chunk_key){1, 2, 3}, 0));
}

/* --- a whole link: the input is its stream, and also says how the stream is cut --- */

static struct {
    uint8_t bytes[1 << 20];
    size_t next, end;
    unsigned seed;
} stream;

static ssize_t receive_piece(void *unused, void *target, size_t size)
{
    size_t most = 1 << rand_r(&stream.seed) % 18, count = MIN(MIN(size, most), stream.end - stream.next);

    memcpy(target, stream.bytes + stream.next, count);
    stream.next += count;
    return count;
}

static ssize_t send_piece(void *unused, const struct iovec *parts, int count)
{
    return rand_r(&stream.seed) % 50 ? (ssize_t)(1 + rand_r(&stream.seed) % parts[0].iov_len) : -EPIPE;
}

/* Each frame takes five bytes of the input, and then its message. A kind of 7 stands for nonsense. */
static void make_stream(const uint8_t *input, size_t size)
{
    stream.next = stream.end = 0;
    while (size >= 5 && stream.end < sizeof stream.bytes / 2) {
        struct frame_header header = {input[1] % 4, input[0] % 8, input[0] / 8 % 4, 1000, MIN(input[2], size - 5), input[3] * input[4]};
        uint8_t *next = stream.bytes + stream.end;

        pack_frame_header(&header, next);
        memcpy(next + (header.kind == 7 ? 0 : FRAME_HEADER_BYTES), input + 5, header.message_bytes);
        stream.end += FRAME_HEADER_BYTES + header.message_bytes + header.data_bytes;
        input += 5 + header.message_bytes;
        size -= 5 + header.message_bytes;
    }
}

static void expect(struct link *link, uint64_t request_id)
{
    struct expectation *made = malloc(sizeof *made + 2 * sizeof(struct iovec));

    *made = (struct expectation){.request_id = request_id, .count = 2};
    for (int at = 0; at < made->count; at++) {
        size_t size = 1 + rand_r(&stream.seed) % 40000;

        made->targets[at] = (struct iovec){malloc(size), size};
    }
    queue_append(&link->expectations, made);
}

static void expect_for_plan(struct link *link, uint64_t request_id, struct plan *plan)
{
    struct expectation *made = malloc(sizeof *made + sizeof(struct iovec));

    *made = (struct expectation){.request_id = request_id, .plan = plan, .count = 1};
    made->targets[0] = plan->content;
    queue_append(&link->expectations, made);
}

static void free_targets(struct expectation *expectation)
{
    for (int at = 0; expectation && at < expectation->count; at++)
        free(expectation->targets[at].iov_base);
    free(expectation);
}

/* No path leads anywhere, so all requests come back. */
static struct writer *serve_chunks(struct link *link, bool is_bound)
{
    struct server *server = malloc(sizeof *server);

    *server = (struct server){.references = 1, .methods = {1, 2, 3}, .readers_max = 1, .bytes_s = 1, .key_count = 1};
    server->keys[0].size = 1;
    disk_serve(server, 1, "/dev/null", "cluster", false);
    link->rights = calloc(1, sizeof *link->rights + sizeof *link->rights->shares);
    *link->rights = (struct rights){server, {true, true, true}, is_bound ? strdup("client/laptop") : NULL, 1};
    link->rights->shares[0].is_writable = true;
    struct writer *writer = writer_open(server, 0, "/dev/null", "/dev/null", "c");
    writer_allow(writer, (struct allowance){.size = 1 << 16, .chunk_bytes = 1, .series = 1});
    return writer;
}

/* Do what Python may do between two turns of the threads. */
static void meddle(struct link *link, uint64_t ticket)
{
    struct outgoing *outgoing = outgoing_new(stream.bytes, 1 + rand_r(&stream.seed) % 100, 0);

    outgoing->ticket = ticket;
    link_enqueue(link, outgoing);
    link_withdraw(link, ticket - rand_r(&stream.seed) % 4);
    free_targets(link_forget(link, rand_r(&stream.seed) % 32));
    incoming_free(link_take(link));
    notify(&link->watch, EPOLLIN | EPOLLOUT);
}

static void whole_link(const uint8_t *input, size_t size)
{
    struct transport transport = {receive_piece, send_piece};
    struct plans plans = {.device = -1, .signal = -1};
    uint8_t content[256];
    struct plan plan = {.plans = &plans, .content = {content, sizeof content}};
    struct writer *writer = NULL;
    struct job *job;

    if (!size)
        return;
    stream.seed = input[0];
    make_stream(input + 1, size - 1);
    stream.next = MIN(stream.end, input[0] & 0xf0);
    int descriptor = eventfd(0, 0);
    pool_lock();
    struct link *link = link_open(descriptor, &transport, input[0] & 1, 200, stream.bytes, stream.next);
    for (int request_id = 0; request_id < 3 && !link->is_server; request_id++)
        expect(link, request_id);
    if (link->is_server)
        writer = serve_chunks(link, input[0] & 2);
    else
        expect_for_plan(link, 3, &plan);
    link_start(link);
    for (uint64_t turn = 4; !link->has_ended && turn < 4000; turn++) {
        if ((job = queue_pop(&pool.jobs)))
            job->run(job);
        meddle(link, turn);
    }
    link_close(link);
    while (link->sent.count)
        free(queue_pop(&link->sent));
    while (link->expectations.count)
        free_targets(queue_pop(&link->expectations));
    link_unreference(link);
    if (writer) {
        writer_stop(writer);
        writer_close(writer);
    }
    while ((job = queue_pop(&pool.jobs)))
        job->run(job);
    assert(plans.ended.count == !(input[0] & 1) && !plans.answering);
    pool_unlock();
    close(descriptor);
}

int LLVMFuzzerInitialize(int *count, char ***arguments)
{
    dlopen("libcrypto.so.3", RTLD_NOW);
    assert(!find_libraries(NULL, NULL, "libcrypto.so.3") && make_mac);
    pool_lock();
    assert(!pool_start(1));
    pool_unlock();
    return 0;
}

int LLVMFuzzerTestOneInput(const uint8_t *input, size_t size)
{
    TARGET(input, size);
    return 0;
}
