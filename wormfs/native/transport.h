/* A non-blocking connection, with or without TLS, for one thread at a time. rpc/ssl_records.py has the contract. */
#pragma once
#include <sys/types.h>
#include <sys/uio.h>

#define TRANSPORT_CAPSULE "wormfs.transport"

/* Both calls return a number of bytes, or a negated errno. They do not need Python's global lock. */
struct transport {
    /* 0: the peer has closed the connection. With fewer bytes than requested, only the kernel can have more. */
    ssize_t (*receive)(void *connection, void *target, size_t size);
    ssize_t (*send)(void *connection, const struct iovec *parts, int count);
    void *connection;
};
