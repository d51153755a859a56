#include "formats.h"

#include <string.h>

#include "libraries.h"

/* --- frames ------------------------------------------------------------------------------------------------ */

#define FRAME_CHECKED_BYTES 28
static const uint8_t frame_start[] = {'W', 'F', 1};

bool parse_frame_header(const uint8_t bytes[FRAME_HEADER_BYTES], struct frame_header *header)
{
    *header = (struct frame_header){
        .kind = bytes[3],
        .method = big_endian(bytes + 4, 4),
        .request_id = big_endian(bytes + 8, 8),
        .timeout_ms = big_endian(bytes + 16, 4),
        .message_bytes = big_endian(bytes + 20, 4),
        .data_bytes = big_endian(bytes + 24, 4),
    };
    return !memcmp(bytes, frame_start, sizeof frame_start) &&
           crc32_of(0, bytes, FRAME_CHECKED_BYTES) == big_endian(bytes + FRAME_CHECKED_BYTES, 4) &&
           header->kind >= KIND_REQUEST && header->kind <= (header->data_bytes ? KIND_REPLY : KIND_NOTICE) &&
           header->message_bytes <= MESSAGE_MAX_BYTES && header->data_bytes <= DATA_MAX_BYTES;
}

void pack_frame_header(const struct frame_header *header, uint8_t bytes[FRAME_HEADER_BYTES])
{
    uint8_t *next = (uint8_t *)memcpy(bytes, frame_start, sizeof frame_start) + sizeof frame_start;

    next = put_big_endian(next, 1, header->kind);
    next = put_big_endian(next, 4, header->method);
    next = put_big_endian(next, 8, header->request_id);
    next = put_big_endian(next, 4, header->timeout_ms);
    next = put_big_endian(next, 4, header->message_bytes);
    next = put_big_endian(next, 4, header->data_bytes);
    put_big_endian(next, 4, crc32_of(0, bytes, FRAME_CHECKED_BYTES));
}

void block_checksums(const uint8_t *data, size_t size, uint8_t *checksums)
{
    for (size_t at = 0; at < size; at += BLOCK_BYTES)
        checksums = put_big_endian(checksums, 8, xxh3(data + at, size - at < BLOCK_BYTES ? size - at : BLOCK_BYTES));
}

/* --- protocol buffers -------------------------------------------------------------------------------------- */

#define NUMBER(field) ((field) << 3)
#define BYTES(field) ((field) << 3 | 2)

struct cursor {
    const uint8_t *next, *end;
};

static bool read_number(struct cursor *cursor, uint64_t *value)
{
    *value = 0;
    for (int shift = 0; shift < 64 && cursor->next < cursor->end; shift += 7) {
        uint8_t byte = *cursor->next++;

        *value |= (uint64_t)(byte & 0x7f) << shift;
        if (byte < 0x80)
            return (byte || !shift) && (shift < 63 || byte == 1); /* only the shortest form */
    }
    return false;
}

static bool read_32_bits(struct cursor *cursor, uint32_t *value)
{
    uint64_t wide;

    return read_number(cursor, &wide) && (*value = wide) == wide;
}

static bool read_bytes(struct cursor *cursor, struct cursor *field)
{
    uint64_t size;

    if (!read_number(cursor, &size) || size > (uint64_t)(cursor->end - cursor->next))
        return false;
    *field = (struct cursor){cursor->next, cursor->next + size};
    cursor->next = field->end;
    return true;
}

static bool read_span(struct cursor *cursor, struct span *span)
{
    struct cursor field;

    return read_bytes(cursor, &field) && (*span = (struct span){field.next, field.end - field.next}, true);
}

/* A sender leaves out a flag that is not set. */
static bool read_flag(struct cursor *cursor, bool *flag)
{
    uint64_t value;

    return *flag = read_number(cursor, &value) && value == 1;
}

static uint8_t *put_number(uint8_t *bytes, uint64_t value)
{
    for (; value >= 0x80; value >>= 7)
        *bytes++ = value | 0x80;
    *bytes++ = value;
    return bytes;
}

static bool read_key_field(struct cursor *cursor, struct chunk_key *key)
{
    switch (*cursor->next++) {
    case NUMBER(1):
        return read_number(cursor, &key->file);
    case NUMBER(2):
        return read_number(cursor, &key->stripe_id);
    case NUMBER(3):
        return read_32_bits(cursor, &key->index);
    }
    return false;
}

static bool read_key(struct cursor *cursor, struct chunk_key *key)
{
    struct cursor field;

    if (!read_bytes(cursor, &field))
        return false;
    while (field.next < field.end)
        if (!read_key_field(&field, key))
            return false;
    return true;
}

static bool read_get_field(struct cursor *cursor, struct get_request *request)
{
    switch (*cursor->next++) {
    case NUMBER(1):
        return read_32_bits(cursor, &request->disk);
    case BYTES(2):
        return read_key(cursor, &request->key);
    case NUMBER(3):
        return read_32_bits(cursor, &request->offset_bytes);
    case NUMBER(4):
        return read_32_bits(cursor, &request->length_bytes);
    case BYTES(6):
        return read_span(cursor, &request->capability);
    }
    return false;
}

bool parse_get_request(const uint8_t *message, size_t size, struct get_request *request)
{
    struct cursor cursor = {message, message + size};

    *request = (struct get_request){0};
    while (cursor.next < cursor.end)
        if (!read_get_field(&cursor, request))
            return false;
    return true;
}

static uint8_t *put_field(uint8_t *next, int field, uint64_t value)
{
    return value ? put_number(put_number(next, NUMBER(field)), value) : next;
}

size_t pack_get_request(const struct get_request *request, uint8_t *message)
{
    const struct chunk_key *key = &request->key;
    uint8_t *key_start = put_number(put_field(message, 1, request->disk), BYTES(2)) + 1;
    uint8_t *next = put_field(put_field(put_field(key_start, 1, key->file), 2, key->stripe_id), 3, key->index);

    key_start[-1] = next - key_start; /* below 128 */
    next = put_field(put_field(next, 3, request->offset_bytes), 4, request->length_bytes);
    if (request->capability.size) {
        next = put_number(put_number(next, BYTES(6)), request->capability.size);
        next = (uint8_t *)memcpy(next, request->capability.bytes, request->capability.size) + request->capability.size;
    }
    return next - message;
}

size_t pack_get_reply(uint32_t offset_bytes, const uint8_t *checksums, uint32_t size, uint8_t *message)
{
    uint8_t *next = put_number(put_number(put_field(message, 1, offset_bytes), BYTES(2)), size);

    memcpy(next, checksums, size);
    return next + size - message;
}

static bool read_put_field(struct cursor *cursor, struct put_request *request)
{
    struct chunk_fields *fields = &request->fields;
    uint64_t tag;

    switch (read_number(cursor, &tag) ? tag : 0) {
    case BYTES(1): /* of two, Python would check the encoding of both */
        return !fields->cluster_id.bytes && read_span(cursor, &fields->cluster_id);
    case NUMBER(2):
        return read_32_bits(cursor, &request->disk);
    case BYTES(3):
        return read_key(cursor, &fields->key);
    case NUMBER(4):
        return read_32_bits(cursor, &fields->k);
    case NUMBER(5):
        return read_32_bits(cursor, &fields->m);
    case NUMBER(6):
        return read_32_bits(cursor, &fields->codec);
    case NUMBER(7):
        return read_number(cursor, &fields->stripe_index);
    case NUMBER(8):
        return read_32_bits(cursor, &fields->stripe_size_bytes);
    case NUMBER(9):
        return read_32_bits(cursor, &fields->stripe_length_bytes);
    case BYTES(10):
        return read_span(cursor, &fields->checksums);
    case BYTES(13):
        return read_span(cursor, &request->capability);
    case NUMBER(14):
        return read_flag(cursor, &request->defers_flush);
    case NUMBER(120):
        return read_flag(cursor, &fields->is_compressed);
    }
    return false;
}

static bool fits_one_block(const struct chunk_fields *fields);

bool parse_put_request(const uint8_t *message, size_t size, size_t data_bytes, struct put_request *request)
{
    struct cursor cursor = {message, message + size};

    *request = (struct put_request){.fields.length_bytes = data_bytes};
    while (cursor.next < cursor.end)
        if (!read_put_field(&cursor, request))
            return false;
    return data_bytes && data_bytes <= CHUNK_MAX_BYTES && fits_one_block(&request->fields);
}

size_t pack_put_checksums_start(uint32_t size, uint8_t start[PUT_CHECKSUMS_START_MAX_BYTES])
{
    return put_number(put_number(start, BYTES(10)), size) - start;
}

size_t pack_put_reply(uint64_t ticket, uint8_t message[PUT_REPLY_MAX_BYTES])
{
    return put_field(message, 2, ticket) - message;
}

/* --- chunk files ------------------------------------------------------------------------------------------- */

/* Offsets in the header block, as docs/reference/on-disk-format.md lists them. */
enum {
    AT_CRC = 12, AT_CLUSTER_ID_BYTES = 16, AT_CLUSTER_ID = 17, AT_FILE = 57, AT_STRIPE_ID = 65, AT_STRIPE_INDEX = 73,
    AT_STRIPE_SIZE = 81, AT_STRIPE_LENGTH = 85, AT_LENGTH = 89, AT_INDEX = 93, AT_K, AT_M, AT_CODEC, AT_COUNT,
    AT_CHECKSUMS = 101, PROTECTED_END = 3056, AT_PARITY = 3072, CODEWORDS = 16,
};
enum { CODEC_ZFEC = 1, CODEC_ISAL_CAUCHY = 2, COMPRESSED = 0x80 };
static const uint8_t chunk_start[AT_CRC] = {'W', 'o', 'r', 'm', 'F', 'S', 'c', 'k', 0, 1, /* block */ 0, /* of */ 1};

/* As check_header in Python, for a chunk that needs no further header block. */
static bool fits_one_block(const struct chunk_fields *fields)
{
    uint64_t width = (uint64_t)fields->k + fields->m;

    return fields->cluster_id.size >= 1 && fields->cluster_id.size <= AT_FILE - AT_CLUSTER_ID && fields->k >= 1 &&
           fields->key.index < width && width <= 255 &&
           (fields->codec == CODEC_ZFEC || fields->codec == CODEC_ISAL_CAUCHY) &&
           fields->length_bytes <= CHUNK_MAX_BYTES &&
           fields->stripe_length_bytes <= (uint64_t)fields->k * fields->length_bytes &&
           fields->checksums.size == checksums_bytes(fields->length_bytes);
}

static uint32_t header_crc(const uint8_t block[CHUNK_HEADER_BYTES])
{
    return crc32_of(crc32_of(0, block, AT_CRC), block + AT_CRC + 4, PROTECTED_END - AT_CRC - 4);
}

bool parse_chunk_header(const uint8_t block[CHUNK_HEADER_BYTES], struct chunk_fields *fields)
{
    *fields = (struct chunk_fields){
        .cluster_id = {block + AT_CLUSTER_ID, block[AT_CLUSTER_ID_BYTES]},
        .checksums = {block + AT_CHECKSUMS, 8 * big_endian(block + AT_COUNT, 4)},
        .key = {big_endian(block + AT_FILE, 8), big_endian(block + AT_STRIPE_ID, 8), block[AT_INDEX]},
        .stripe_index = big_endian(block + AT_STRIPE_INDEX, 8),
        .stripe_size_bytes = big_endian(block + AT_STRIPE_SIZE, 4),
        .stripe_length_bytes = big_endian(block + AT_STRIPE_LENGTH, 4),
        .length_bytes = big_endian(block + AT_LENGTH, 4),
        .k = block[AT_K],
        .m = block[AT_M],
        .codec = block[AT_CODEC] & ~COMPRESSED,
        .is_compressed = block[AT_CODEC] & COMPRESSED,
    };
    return !memcmp(block, chunk_start, sizeof chunk_start) && header_crc(block) == big_endian(block + AT_CRC, 4) &&
           fits_one_block(fields);
}

/* The parity of each interleaved codeword is the remainder of its division by the generator. */
static void add_parity(uint8_t block[CHUNK_HEADER_BYTES], const struct parity_table *table)
{
    enum { DATA_BYTES = PROTECTED_END / CODEWORDS };
    uint8_t words[CODEWORDS][DATA_BYTES + HEADER_PARITY_BYTES] = {0}, multiple[HEADER_PARITY_BYTES];

    for (int at = 0; at < PROTECTED_END; at++)
        words[at % CODEWORDS][at / CODEWORDS] = block[at];
    for (int at = 0; at < DATA_BYTES; at++)
        for (int word = 0; word < CODEWORDS; word++) {
            memcpy(multiple, table->multiples[words[word][at]], sizeof multiple);
            for (int each = 0; each < HEADER_PARITY_BYTES; each++)
                words[word][at + 1 + each] ^= multiple[each];
        }
    for (int at = 0; at < CODEWORDS * HEADER_PARITY_BYTES; at++)
        block[AT_PARITY + at] = words[at % CODEWORDS][DATA_BYTES + at / CODEWORDS];
}

void pack_chunk_header(const struct chunk_fields *fields, const struct parity_table *table,
                       uint8_t block[CHUNK_HEADER_BYTES])
{
    memset(block, 0, CHUNK_HEADER_BYTES);
    memcpy(block, chunk_start, sizeof chunk_start);
    block[AT_CLUSTER_ID_BYTES] = fields->cluster_id.size;
    memcpy(block + AT_CLUSTER_ID, fields->cluster_id.bytes, fields->cluster_id.size);
    put_big_endian(block + AT_FILE, 8, fields->key.file);
    put_big_endian(block + AT_STRIPE_ID, 8, fields->key.stripe_id);
    put_big_endian(block + AT_STRIPE_INDEX, 8, fields->stripe_index);
    put_big_endian(block + AT_STRIPE_SIZE, 4, fields->stripe_size_bytes);
    put_big_endian(block + AT_STRIPE_LENGTH, 4, fields->stripe_length_bytes);
    put_big_endian(block + AT_LENGTH, 4, fields->length_bytes);
    block[AT_INDEX] = fields->key.index;
    block[AT_K] = fields->k;
    block[AT_M] = fields->m;
    block[AT_CODEC] = fields->codec | (fields->is_compressed ? COMPRESSED : 0);
    put_big_endian(block + AT_COUNT, 4, fields->checksums.size / 8);
    memcpy(block + AT_CHECKSUMS, fields->checksums.bytes, fields->checksums.size);
    put_big_endian(block + AT_CRC, 4, header_crc(block));
    add_parity(block, table);
}

/* --- encrypted blocks -------------------------------------------------------------------------------------- */

#define PLAIN_BLOCK_BYTES (BLOCK_BYTES - TAG_BYTES)

size_t encrypted_bytes(size_t plain_bytes)
{
    return plain_bytes + (plain_bytes + PLAIN_BLOCK_BYTES - 1) / PLAIN_BLOCK_BYTES * TAG_BYTES;
}

bool crypt_blocks(const uint8_t *key, uint64_t number, bool encrypts, uint8_t *plain, uint8_t *encrypted,
                  size_t plain_bytes)
{
    struct cipher *cipher = cipher_open(key, encrypts);
    uint8_t nonce[NONCE_BYTES] = {0};
    bool is_done = cipher;

    for (size_t at = 0; is_done && at < plain_bytes; at += PLAIN_BLOCK_BYTES) {
        size_t size = plain_bytes - at < PLAIN_BLOCK_BYTES ? plain_bytes - at : PLAIN_BLOCK_BYTES;

        put_big_endian(nonce + NONCE_BYTES - 8, 8, number++);
        is_done = cipher_apply(cipher, encrypts, nonce, plain + at, encrypted + encrypted_bytes(at), size);
        if (!is_done && !encrypts)
            memset(plain + at, 0, size);
    }
    if (cipher)
        cipher_close(cipher);
    return is_done;
}

/* --- capabilities ------------------------------------------------------------------------------------------ */

#define CAPABILITY_HEAD_BYTES 8
#define PLACE_BYTES 8
#define PROOFS_MAX 64 /* longer ones are for writers of wide stripes on hosted nodes */

bool parse_capability(const uint8_t *bytes, size_t size, struct capability *capability)
{
    if (size <= CAPABILITY_HEAD_BYTES || size > CAPABILITY_HEAD_BYTES + PROOFS_MAX * PROOF_BYTES)
        return false;
    *capability = (struct capability){
        big_endian(bytes, 4), big_endian(bytes + 4, 4), bytes, (size - CAPABILITY_HEAD_BYTES) / PROOF_BYTES};
    return true;
}

bool proves(const struct capability *capability, const uint8_t *secret, size_t secret_bytes, const char *identity,
            const struct chunk_key *key, uint64_t place)
{
    uint8_t text[CAPABILITY_HEAD_BYTES + 2 * 8 + PLACE_BYTES + IDENTITY_MAX_BYTES], *next = text;
    size_t identity_bytes = strlen(identity);

    if (identity_bytes > IDENTITY_MAX_BYTES)
        return false;
    memcpy(next, capability->bytes, CAPABILITY_HEAD_BYTES);
    next = put_big_endian(next + CAPABILITY_HEAD_BYTES, 8, key->file);
    next = put_big_endian(next, 8, key->stripe_id);
    next = put_big_endian(next, PLACE_BYTES, place);
    memcpy(next, identity, identity_bytes);
    return has_proof(capability->bytes + CAPABILITY_HEAD_BYTES, capability->proof_count, secret, secret_bytes, text,
                     next + identity_bytes - text);
}
