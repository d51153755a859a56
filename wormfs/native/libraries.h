/* Functions of other libraries. They are found at run time in what Python has loaded, so no headers are needed. */
#pragma once
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define PROOF_BYTES 16

/* Each path names a loaded shared object that has, or links to, the library; NULL: the program itself.
 * Returns the name of a library that is missing, or NULL. OpenSSL may be missing: then no proof is right. */
const char *find_libraries(const char *xxhash, const char *zlib, const char *openssl);

uint64_t xxh3(const void *data, size_t size);
uint32_t crc32_of(uint32_t before, const void *data, size_t size);

/* Whether one of `count` proofs is the keyed BLAKE2b of the text. */
bool has_proof(const uint8_t *proofs, size_t count, const uint8_t *key, size_t key_bytes, const uint8_t *text,
               size_t text_bytes);
