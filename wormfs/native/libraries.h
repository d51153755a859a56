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

#define CIPHER_KEY_BYTES 32
#define NONCE_BYTES 12
#define TAG_BYTES 16

/* AES-256-GCM with one key, for one thread. NULL: OpenSSL is missing, or has failed. */
struct cipher *cipher_open(const uint8_t key[CIPHER_KEY_BYTES], bool encrypts);
/* `encrypted` has the encrypted bytes and then the tag. Only the side that is the result is written.
 * False: the tag is wrong, or OpenSSL has failed. */
bool cipher_apply(struct cipher *cipher, bool encrypts, const uint8_t nonce[NONCE_BYTES], uint8_t *plain,
                  uint8_t *encrypted, int plain_bytes);
void cipher_close(struct cipher *cipher);
