#define _GNU_SOURCE
#include "libraries.h"

#include <dlfcn.h>

/* OSSL_PARAM of OpenSSL 3 */
struct parameter {
    const char *key;
    unsigned type;
    void *data;
    size_t size, returned_size;
};
enum { PARAMETER_UNSIGNED = 2 };

static uint64_t (*xxh3_64)(const void *, size_t);
static unsigned long (*zlib_crc32)(unsigned long, const void *, unsigned);
static int (*compare_secretly)(const void *, const void *, size_t);
static void (*clear_errors)(void);
static uint8_t *(*make_mac)(void *, const char *, const char *, const char *, const struct parameter *, const void *,
                            size_t, const uint8_t *, size_t, uint8_t *, size_t, size_t *);

/* A `struct cipher` is OpenSSL's EVP_CIPHER_CTX. */
enum { GET_TAG = 0x10, SET_TAG = 0x11 };
static struct {
    const void *(*aes_256_gcm)(void);
    struct cipher *(*open)(void);
    int (*begin)(struct cipher *, const void *, void *, const uint8_t *, const uint8_t *, int);
    int (*update)(struct cipher *, uint8_t *, int *, const uint8_t *, int);
    int (*control)(struct cipher *, int, int, void *);
    int (*end)(struct cipher *, uint8_t *, int *);
    void (*close)(struct cipher *);
} evp;

static void *find(const char *loaded, const char *installed, const char *name)
{
    void *library = dlopen(loaded, RTLD_NOW | RTLD_NOLOAD), *found = library ? dlsym(library, name) : NULL;

    if (!found && installed && (library = dlopen(installed, RTLD_NOW)))
        found = dlsym(library, name);
    return found;
}

const char *find_libraries(const char *xxhash, const char *zlib, const char *openssl)
{
    /* The first variant chooses the processor's best instructions. It exists only on x86. */
    if (!(xxh3_64 = find(xxhash, NULL, "XXH3_64bits_dispatch")))
        xxh3_64 = find(xxhash, "libxxhash.so.0", "XXH3_64bits");
    zlib_crc32 = find(zlib, "libz.so.1", "crc32");
    compare_secretly = find(openssl, NULL, "CRYPTO_memcmp");
    clear_errors = find(openssl, NULL, "ERR_clear_error");
    make_mac = compare_secretly && clear_errors ? find(openssl, NULL, "EVP_Q_mac") : NULL;
    if (!clear_errors || !(evp.aes_256_gcm = find(openssl, NULL, "EVP_aes_256_gcm")) ||
        !(evp.open = find(openssl, NULL, "EVP_CIPHER_CTX_new")) ||
        !(evp.begin = find(openssl, NULL, "EVP_CipherInit_ex")) ||
        !(evp.update = find(openssl, NULL, "EVP_CipherUpdate")) ||
        !(evp.control = find(openssl, NULL, "EVP_CIPHER_CTX_ctrl")) ||
        !(evp.end = find(openssl, NULL, "EVP_CipherFinal_ex")) ||
        !(evp.close = find(openssl, NULL, "EVP_CIPHER_CTX_free")))
        evp.open = NULL;
    if (xxh3_64)
        xxh3_64((char[1024]){0}, 1024); /* it makes that choice at first use, without a lock */
    return !xxh3_64 ? "xxHash" : !zlib_crc32 ? "zlib" : NULL;
}

uint64_t xxh3(const void *data, size_t size)
{
    return xxh3_64(data, size);
}

uint32_t crc32_of(uint32_t before, const void *data, size_t size)
{
    return zlib_crc32(before, data, size);
}

bool has_proof(const uint8_t *proofs, size_t count, const uint8_t *key, size_t key_bytes, const uint8_t *text,
               size_t text_bytes)
{
    size_t size = PROOF_BYTES, made_bytes = 0;
    struct parameter parameters[] = {{"size", PARAMETER_UNSIGNED, &size, sizeof size, SIZE_MAX}, {0}};
    uint8_t made[PROOF_BYTES];

    if (!make_mac)
        return false;
    if (!make_mac(NULL, "BLAKE2BMAC", NULL, NULL, parameters, key, key_bytes, text, text_bytes, made, sizeof made,
                  &made_bytes)) {
        clear_errors();
        return false;
    }
    for (size_t at = 0; at < count && made_bytes == PROOF_BYTES; at++)
        if (!compare_secretly(proofs + at * PROOF_BYTES, made, PROOF_BYTES))
            return true;
    return false;
}

struct cipher *cipher_open(const uint8_t key[CIPHER_KEY_BYTES], bool encrypts)
{
    struct cipher *cipher = evp.open ? evp.open() : NULL;

    if (cipher && evp.begin(cipher, evp.aes_256_gcm(), NULL, key, NULL, encrypts) != 1) {
        cipher_close(cipher);
        return NULL;
    }
    return cipher;
}

bool cipher_apply(struct cipher *cipher, bool encrypts, const uint8_t nonce[NONCE_BYTES], uint8_t *plain,
                  uint8_t *encrypted, int plain_bytes)
{
    uint8_t *to = encrypts ? encrypted : plain, *tag = encrypted + plain_bytes;
    int count = 0;

    return evp.begin(cipher, NULL, NULL, NULL, nonce, encrypts) == 1 &&
           evp.update(cipher, to, &count, encrypts ? plain : encrypted, plain_bytes) == 1 && count == plain_bytes &&
           (encrypts || evp.control(cipher, SET_TAG, TAG_BYTES, tag) == 1) && evp.end(cipher, to, &count) == 1 &&
           (!encrypts || evp.control(cipher, GET_TAG, TAG_BYTES, tag) == 1);
}

void cipher_close(struct cipher *cipher)
{
    evp.close(cipher);
    clear_errors(); /* else a TLS connection of this thread would take them for its own */
}
