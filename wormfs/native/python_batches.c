/* library.Batch */
#include "python.h"

#include "batches.h"

typedef struct {
    PyObject_HEAD
    struct batch *batch; /* NULL: it is closed */
    PyObject *calls;     /* keeps the links alive */
    PyObject *tables;
    struct lent *chunks;
    unsigned generation;
} Batch;

static bool is_open(const Batch *self)
{
    return self->batch && self->generation == pool_generation();
}

static PyObject *py_close_batch(Batch *self, PyObject *unused)
{
    if (is_open(self)) {
        pool_lock();
        batch_end(self->batch);
        pool_unlock();
        free(self->batch);
    }
    self->batch = NULL;
    unpin(self->chunks);
    self->chunks = NULL;
    Py_CLEAR(self->calls);
    Py_CLEAR(self->tables);
    Py_RETURN_NONE;
}

static void batch_dealloc(Batch *self)
{
    Py_DECREF(py_close_batch(self, NULL));
    Py_TYPE(self)->tp_free(self);
}

static bool refuse(const char *why)
{
    PyErr_SetString(PyExc_ValueError, why);
    return false;
}

static bool add_call(Batch *self, uint32_t method, uint32_t timeout_ms)
{
    struct batch *batch = self->batch;
    const Py_buffer *chunk = &self->chunks->views[batch->count];
    PyObject *given = PyTuple_GET_ITEM(self->calls, batch->count);
    unsigned long long request_id;
    const uint8_t *message;
    Py_ssize_t size;
    Link *via;

    if (!PyTuple_Check(given))
        return refuse("a call is no tuple");
    if (!PyArg_ParseTuple(given, "O!Ky#", &link_type, &via, &request_id, &message, &size))
        return false;
    if (chunk->len != self->chunks->views->len || chunk->len > DATA_MAX_BYTES || size > MESSAGE_MAX_BYTES / 2)
        return refuse("the chunks differ in length, or a request is too long");
    if (via->generation != self->generation)
        return raise_errno(EBADF);
    struct call *call = &batch->calls[batch->count++];
    *call = (struct call){batch, via->link, request_id, {chunk->buf, chunk->len}};
    return call_prepare(call, method, timeout_ms, (struct span){message, size}) || PyErr_NoMemory();
}

static bool set_encoder(Batch *self, PyObject *encoder)
{
    struct batch *batch = self->batch;
    unsigned long long function;
    PyObject *tables;

    if (!PyArg_Parse(encoder, "(KSi)", &function, &tables, &batch->k))
        return false;
    int k = batch->k, rows = k > 0 ? batch->count - k : 0;
    if (rows < 1 || PyBytes_GET_SIZE(tables) != ENCODER_TABLE_BYTES * k * rows)
        return refuse("the encoder is for another number of chunks");
    for (int at = k; at < batch->count; at++)
        if (self->chunks->views[at].readonly)
            return refuse("a parity chunk is read-only");
    self->tables = Py_NewRef(tables);
    batch->tables = (uint8_t *)PyBytes_AS_STRING(tables);
    batch->encode = (encode_function *)(uintptr_t)function;
    return true;
}

static bool begin(Batch *self, PyObject *arguments)
{
    PyObject *calls, *chunks, *offset, *encoder;
    unsigned method, timeout_ms;

    if (!PyArg_ParseTuple(arguments, "IIOOOO", &method, &timeout_ms, &calls, &chunks, &offset, &encoder))
        return false;
    bool is_put = offset == Py_None;
    unsigned long offset_bytes = is_put ? 0 : PyLong_AsUnsignedLong(offset);
    if (PyErr_Occurred() || !(self->calls = PySequence_Tuple(calls)) ||
        !(self->chunks = pin(chunks, is_put ? PyBUF_SIMPLE : PyBUF_WRITABLE)))
        return false;
    Py_ssize_t count = PyTuple_GET_SIZE(self->calls);
    if (!count || count > BATCH_CALLS_MAX || count != self->chunks->count)
        return refuse("a batch needs 1 to 255 calls, each with a chunk that is not empty");
    if (!(self->batch = calloc(1, sizeof *self->batch + count * sizeof(struct call))))
        return PyErr_NoMemory();
    self->batch->is_put = is_put;
    self->batch->offset_bytes = offset_bytes;
    while (count--)
        if (!add_call(self, method, timeout_ms))
            return false;
    if (encoder != Py_None && !set_encoder(self, encoder))
        return false;
    pool_lock();
    int error = batch_begin(self->batch);
    pool_unlock();
    return !error || raise_errno(error);
}

static PyObject *batch_new(PyTypeObject *type, PyObject *arguments, PyObject *keywords)
{
    Batch *self = (Batch *)type->tp_alloc(type, 0);

    if (self) {
        self->generation = pool_generation();
        if (!begin(self, arguments))
            Py_CLEAR(self);
    }
    return (PyObject *)self;
}

static PyObject *py_replies(Batch *self, PyObject *unused)
{
    PyObject *found = is_open(self) ? PyList_New(self->batch->count) : raise_errno(EBADF);

    for (Py_ssize_t at = 0; found && at < PyList_GET_SIZE(found); at++) {
        const struct call *call = &self->batch->calls[at];

        pool_lock();
        const struct incoming *reply = call->is_sound ? call->reply : NULL; /* only Python frees it */
        pool_unlock();
        PyObject *each = !reply ? Py_NewRef(Py_None)
                                : Py_BuildValue("(y#d)", reply->bytes + FRAME_HEADER_BYTES,
                                                (Py_ssize_t)reply->header.message_bytes,
                                                (call->ended_ns - self->batch->began_ns) / 1e9);
        if (each)
            PyList_SET_ITEM(found, at, each);
        else
            Py_CLEAR(found);
    }
    return found;
}

static PyObject *py_hand_over(Batch *self, PyObject *argument)
{
    long index = PyLong_AsLong(argument);

    if (!is_open(self))
        return raise_errno(EBADF);
    if (index < 0 || index >= self->batch->count)
        return PyErr_Occurred() ? NULL : PyErr_Format(PyExc_IndexError, "the batch has no call %ld", index);
    pool_lock();
    call_hand_over(&self->batch->calls[index]);
    pool_unlock();
    Py_RETURN_NONE;
}

PyTypeObject batch_type = {
    PyVarObject_HEAD_INIT(NULL, 0).tp_name = "wormfs.native.library.Batch",
    .tp_basicsize = sizeof(Batch),
    .tp_new = batch_new,
    .tp_dealloc = (destructor)batch_dealloc,
    .tp_flags = Py_TPFLAGS_DEFAULT,
    .tp_methods = (PyMethodDef[]){
        {"replies", (PyCFunction)py_replies, METH_NOARGS},
        {"hand_over", (PyCFunction)py_hand_over, METH_O},
        {"close", (PyCFunction)py_close_batch, METH_NOARGS},
        {NULL},
    },
};
