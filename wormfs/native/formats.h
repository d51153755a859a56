/* The parsers and packers that the threads need. No I/O, no state.
 *
 * Python defines each format. A parser here may refuse what Python accepts, because Python then takes over. It
 * must never accept what Python refuses, or read it in another way. */
#pragma once
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* --- frames: rpc/frames.py --- */

#define FRAME_HEADER_BYTES 32
#define MESSAGE_MAX_BYTES (48 << 20)
#define DATA_MAX_BYTES (36 << 20)
#define HELD_BACK 1

enum { KIND_REQUEST = 1, KIND_REPLY, KIND_ERROR, KIND_PUSH, KIND_CANCEL, KIND_NOTICE };

struct frame_header {
    uint64_t request_id;
    uint32_t kind, method, timeout_ms, message_bytes, data_bytes;
};

bool parse_frame_header(const uint8_t bytes[FRAME_HEADER_BYTES], struct frame_header *header);
void pack_frame_header(const struct frame_header *header, uint8_t bytes[FRAME_HEADER_BYTES]);

/* --- checksums: codec/checksums.py --- */

#define BLOCK_BYTES (16 << 10)

static inline size_t checksums_bytes(size_t data_bytes)
{
    return (data_bytes + BLOCK_BYTES - 1) / BLOCK_BYTES * 8;
}

void block_checksums(const uint8_t *data, size_t size, uint8_t *checksums);

/* --- GetChunk and PutChunk: proto/wormfs/v1/chunk.proto --- */

/* A part of the message that was parsed. */
struct span {
    const uint8_t *bytes;
    size_t size;
};

struct chunk_key {
    uint64_t file, stripe_id;
    uint32_t index;
};

struct get_request {
    struct chunk_key key;
    uint32_t disk, offset_bytes, length_bytes;
    struct span capability;
};

/* Refuses the requests of background work, and those with fields of later releases. */
bool parse_get_request(const uint8_t *message, size_t size, struct get_request *request);

#define GET_REQUEST_OVERHEAD_BYTES 59

/* `message` has space for the capability and GET_REQUEST_OVERHEAD_BYTES. Returns the length. */
size_t pack_get_request(const struct get_request *request, uint8_t *message);

#define GET_REPLY_OVERHEAD_BYTES 12

/* `message` has space for the checksums and GET_REPLY_OVERHEAD_BYTES. Returns the length. */
size_t pack_get_reply(uint32_t offset_bytes, const uint8_t *checksums, uint32_t size, uint8_t *message);

/* All that a chunk's header says. */
struct chunk_fields {
    struct span cluster_id, checksums;
    struct chunk_key key;
    uint64_t stripe_index;
    uint32_t stripe_size_bytes, stripe_length_bytes, length_bytes, k, m, codec;
    bool is_compressed;
};

struct put_request {
    struct chunk_fields fields;
    uint32_t disk;
    struct span capability;
    bool defers_flush;
};

/* As parse_get_request. It also refuses a chunk that is empty, or whose header would not be one sound block. */
bool parse_put_request(const uint8_t *message, size_t size, size_t data_bytes, struct put_request *request);

#define PUT_CHECKSUMS_START_MAX_BYTES 6

/* What precedes so many bytes of checksums in a PutChunkRequest. Returns the length. */
size_t pack_put_checksums_start(uint32_t size, uint8_t start[PUT_CHECKSUMS_START_MAX_BYTES]);

#define PUT_REPLY_MAX_BYTES 11

/* Returns the length. */
size_t pack_put_reply(uint64_t ticket, uint8_t message[PUT_REPLY_MAX_BYTES]);

/* --- chunk files with one header block: codec/chunk_format.py --- */

#define CHUNK_HEADER_BYTES 4096
#define CHUNK_CHECKSUMS_MAX 369
#define CHUNK_MAX_BYTES (CHUNK_CHECKSUMS_MAX * BLOCK_BYTES)

/* Refuses a header that needs repair. */
bool parse_chunk_header(const uint8_t block[CHUNK_HEADER_BYTES], struct chunk_fields *fields);

#define HEADER_PARITY_BYTES 64 /* of each codeword */

/* The generator polynomial of codec/header_parity.py without its first term, times each element of the field. */
struct parity_table {
    uint8_t multiples[256][HEADER_PARITY_BYTES];
};

/* `fields`: from parse_put_request. */
void pack_chunk_header(const struct chunk_fields *fields, const struct parity_table *table,
                       uint8_t block[CHUNK_HEADER_BYTES]);

/* --- encrypted blocks: security/encryption.py --- */

/* The length of so many bytes with the tags of their blocks. */
size_t encrypted_bytes(size_t plain_bytes);

/* `number`: the nonce of the first block. False: as cipher_open and cipher_apply; no forged bytes are left. */
bool crypt_blocks(const uint8_t *key, uint64_t number, bool encrypts, uint8_t *plain, uint8_t *encrypted,
                  size_t plain_bytes);

/* --- capabilities: core/auth/capabilities.py --- */

#define IDENTITY_MAX_BYTES 256
#define SECRET_MAX_BYTES 64

struct capability {
    uint32_t key_number, share;
    const uint8_t *bytes;
    size_t proof_count;
};

bool parse_capability(const uint8_t *bytes, size_t size, struct capability *capability);

/* Whether it has the proof for `identity`, this stripe and this place (0: to read). `secret`: of its key. */
bool proves(const struct capability *capability, const uint8_t *secret, size_t secret_bytes, const char *identity,
            const struct chunk_key *key, uint64_t place);

static inline uint64_t big_endian(const uint8_t *bytes, int size)
{
    uint64_t value = 0;

    while (size--)
        value = value << 8 | *bytes++;
    return value;
}

static inline uint8_t *put_big_endian(uint8_t *bytes, int size, uint64_t value)
{
    while (size--)
        *bytes++ = value >> 8 * size;
    return bytes;
}
