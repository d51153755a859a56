/* Memory that Python lends to the threads, and memory that they lend to it. */
#include "python.h"

void unpin(struct lent *lent)
{
    while (lent && lent->count)
        PyBuffer_Release(&lent->views[--lent->count]);
    PyMem_Free(lent);
}

struct lent *pin(PyObject *sequence, int flags)
{
    PyObject *buffers = PySequence_Tuple(sequence);
    struct lent *lent = buffers ? PyMem_Malloc(sizeof *lent + PyTuple_GET_SIZE(buffers) * sizeof(Py_buffer)) : NULL;

    if (lent)
        lent->count = 0;
    else if (buffers)
        PyErr_NoMemory();
    for (Py_ssize_t at = 0; lent && at < PyTuple_GET_SIZE(buffers); at++) {
        Py_buffer *view = &lent->views[lent->count];

        if (PyObject_GetBuffer(PyTuple_GET_ITEM(buffers, at), view, flags) < 0) {
            unpin(lent);
            lent = NULL;
        } else if (view->len) {
            lent->count++;
        } else {
            PyBuffer_Release(view);
        }
    }
    Py_XDECREF(buffers);
    return lent;
}

void list_parts(const struct lent *lent, struct iovec *parts)
{
    for (Py_ssize_t at = 0; at < lent->count; at++)
        parts[at] = (struct iovec){lent->views[at].buf, lent->views[at].len};
}

typedef struct {
    PyObject_HEAD
    struct buffer *buffer;
    size_t size;
} Memory;

static int memory_get_buffer(Memory *self, Py_buffer *view, int flags)
{
    size_t size = HEADROOM_BYTES + whole_pages(self->size);

    return PyBuffer_FillInfo(view, (PyObject *)self, self->buffer->data - HEADROOM_BYTES, size, 0, flags);
}

static void memory_dealloc(Memory *self)
{
    pool_lock();
    buffer_give_back(self->buffer);
    pool_unlock();
    Py_TYPE(self)->tp_free(self);
}

PyTypeObject memory_type = {
    PyVarObject_HEAD_INIT(NULL, 0).tp_name = "wormfs.native.library.Memory",
    .tp_basicsize = sizeof(Memory),
    .tp_dealloc = (destructor)memory_dealloc,
    .tp_as_buffer = &(PyBufferProcs){(getbufferproc)memory_get_buffer},
    .tp_flags = Py_TPFLAGS_DEFAULT | Py_TPFLAGS_DISALLOW_INSTANTIATION,
};

PyObject *take_memory(struct incoming *incoming)
{
    if (!incoming->data)
        Py_RETURN_NONE;
    Memory *memory = PyObject_New(Memory, &memory_type);
    if (memory) {
        memory->buffer = incoming->data;
        memory->size = incoming->header.data_bytes;
        incoming->data = NULL;
    }
    return (PyObject *)memory;
}
