/* The library as Python sees it; library.pyi describes each function. Only module.c and python_*.c use Python's API.
 *
 * The threads never take Python's global lock. So they use only memory that is pinned here, and Python unpins it. */
#pragma once
#define PY_SSIZE_T_CLEAN
#include <Python.h>

#include "server.h"

extern PyTypeObject memory_type, server_type, link_type, plans_type, batch_type, writer_type;

typedef struct {
    PyObject_HEAD
    struct server *server;
} ChunkServer;

typedef struct {
    PyObject_HEAD
    struct link *link;
    PyObject *transport; /* keeps a TLS connection alive */
    unsigned generation;
} Link;

struct lent {
    Py_ssize_t count;
    Py_buffer views[];
};

/* Empty buffers are left out. NULL: an exception is set. */
struct lent *pin(PyObject *sequence, int flags);
void unpin(struct lent *lent);
void list_parts(const struct lent *lent, struct iovec *parts);

/* The raw data of a request as an object that owns it; None if there is none. */
PyObject *take_memory(struct incoming *incoming);

/* Takes the lock. NULL, with an exception: the link belongs to the parent of this process. */
struct link *lock_link(Link *self);

PyObject *raise_errno(int error);
