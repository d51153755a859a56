/* library.DiskWriter */
#include "python.h"

#include "writes.h"

typedef struct {
    PyObject_HEAD
    struct writer *writer; /* NULL once it is closed */
} DiskWriter;

static PyObject *writer_new(PyTypeObject *type, PyObject *arguments, PyObject *keywords)
{
    const char *chunks_path, *temporary_path, *cluster_id;
    ChunkServer *server;
    unsigned number;

    if (!PyArg_ParseTuple(arguments, "O!Iyys", &server_type, &server, &number, &chunks_path, &temporary_path,
                          &cluster_id))
        return NULL;
    DiskWriter *self = (DiskWriter *)type->tp_alloc(type, 0);
    if (!self)
        return NULL;
    pool_lock();
    self->writer = writer_open(server->server, number, chunks_path, temporary_path, cluster_id);
    int error = errno;
    pool_unlock();
    if (self->writer)
        return (PyObject *)self;
    Py_DECREF(self);
    return raise_errno(error);
}

/* Takes the lock. NULL, with an exception: it is closed. */
static struct writer *lock_writer(DiskWriter *self)
{
    if (!self->writer)
        return (void *)raise_errno(EBADF);
    pool_lock();
    return self->writer;
}

static void drop_placed(struct queue *placed)
{
    for (struct placed *each; (each = queue_pop(placed)); free(each))
        close(each->descriptor);
}

static PyObject *py_close_writer(DiskWriter *self, PyObject *unused)
{
    if (self->writer) {
        pool_lock();
        writer_stop(self->writer);
        struct queue placed = writer_take_placed(self->writer);
        writer_close(self->writer);
        pool_unlock();
        self->writer = NULL;
        drop_placed(&placed);
    }
    Py_RETURN_NONE;
}

static void writer_dealloc(DiskWriter *self)
{
    Py_DECREF(py_close_writer(self, NULL));
    Py_TYPE(self)->tp_free(self);
}

static PyObject *py_allow(DiskWriter *self, PyObject *arguments)
{
    Py_ssize_t size, chunk_bytes;
    unsigned long long series;
    int takes_direct, defers;

    if (!PyArg_ParseTuple(arguments, "nnKpp", &size, &chunk_bytes, &series, &takes_direct, &defers))
        return NULL;
    if (size < 0 || chunk_bytes < 1 || !series)
        return PyErr_Format(PyExc_ValueError, "a size or the series is too small");
    struct writer *writer = lock_writer(self);
    if (!writer)
        return NULL;
    writer_allow(writer, (struct allowance){size, chunk_bytes, series, takes_direct, defers});
    pool_unlock();
    Py_RETURN_NONE;
}

static PyObject *py_stop(DiskWriter *self, PyObject *unused)
{
    pool_lock();
    if (self->writer)
        writer_stop(self->writer);
    pool_unlock();
    Py_RETURN_NONE;
}

static PyObject *placed_tuple(const struct placed *placed, int64_t now)
{
    const struct chunk_fields *f = &placed->fields;

    return Py_BuildValue("((s#KKKIIIIIIIy#)OiO&OKKOd)", f->cluster_id.bytes, (Py_ssize_t)f->cluster_id.size,
                         (unsigned long long)f->key.file, (unsigned long long)f->key.stripe_id,
                         (unsigned long long)f->stripe_index, f->stripe_size_bytes, f->key.index, f->k, f->m, f->codec,
                         f->stripe_length_bytes, f->length_bytes, f->checksums.bytes, (Py_ssize_t)f->checksums.size,
                         f->is_compressed ? Py_True : Py_False, placed->descriptor, PyUnicode_DecodeFSDefault,
                         placed->path, placed->is_direct ? Py_True : Py_False, (unsigned long long)placed->series,
                         (unsigned long long)placed->ticket, placed->is_awaited ? Py_True : Py_False,
                         (now - placed->placed_ns) / 1e9);
}

static PyObject *py_take_placed(DiskWriter *self, PyObject *unused)
{
    struct writer *writer = lock_writer(self);

    if (!writer)
        return NULL;
    struct queue placed = writer_take_placed(writer);
    pool_unlock();
    PyObject *list = PyList_New(0);
    int64_t now = now_ns();
    FOR_EACH(struct placed, each, before, &placed) {
        PyObject *item = list ? placed_tuple(each, now) : NULL;

        if (!item || PyList_Append(list, item) < 0)
            Py_CLEAR(list);
        Py_XDECREF(item);
    }
    if (!list)
        drop_placed(&placed);
    while (placed.count)
        free(queue_pop(&placed));
    return list;
}

static PyObject *py_answer(DiskWriter *self, PyObject *arguments)
{
    unsigned long long ticket;
    int is_durable;
    struct writer *writer = PyArg_ParseTuple(arguments, "Kp", &ticket, &is_durable) ? lock_writer(self) : NULL;

    if (!writer)
        return NULL;
    writer_answer(writer, ticket, is_durable);
    pool_unlock();
    Py_RETURN_NONE;
}

static PyObject *py_running(DiskWriter *self, PyObject *unused)
{
    struct chunk_key keys[WRITES_AT_ONCE];
    int64_t since_ns;
    struct writer *writer = lock_writer(self);

    if (!writer)
        return NULL;
    int count = writer_running(writer, keys, &since_ns);
    pool_unlock();
    PyObject *list = PyList_New(count);
    for (int at = 0; list && at < count; at++) {
        PyObject *key = Py_BuildValue("(KKI)", (unsigned long long)keys[at].file,
                                      (unsigned long long)keys[at].stripe_id, keys[at].index);

        if (key)
            PyList_SET_ITEM(list, at, key);
        else
            Py_CLEAR(list);
    }
    return Py_BuildValue("(Nd)", list, (now_ns() - since_ns) / 1e9);
}

static PyObject *py_take_usage(DiskWriter *self, PyObject *unused)
{
    pool_lock();
    struct usage usage = self->writer ? lane_take_usage(&self->writer->lane) : (struct usage){0};
    pool_unlock();
    return Py_BuildValue("(dd)", usage.busy_ns / 1e9, usage.done_ns / 1e9);
}

static PyObject *py_held_bytes(DiskWriter *self, PyObject *unused)
{
    struct writer *writer = lock_writer(self);

    if (!writer)
        return NULL;
    size_t size = writer->held_bytes;
    pool_unlock();
    return PyLong_FromSize_t(size);
}

static PyObject *writer_fileno(DiskWriter *self, PyObject *unused)
{
    return self->writer ? PyLong_FromLong(self->writer->signal) : raise_errno(EBADF);
}

PyTypeObject writer_type = {
    PyVarObject_HEAD_INIT(NULL, 0).tp_name = "wormfs.native.library.DiskWriter",
    .tp_basicsize = sizeof(DiskWriter),
    .tp_new = writer_new,
    .tp_dealloc = (destructor)writer_dealloc,
    .tp_flags = Py_TPFLAGS_DEFAULT,
    .tp_methods = (PyMethodDef[]){
        {"allow", (PyCFunction)py_allow, METH_VARARGS},
        {"stop", (PyCFunction)py_stop, METH_NOARGS},
        {"take", (PyCFunction)py_take_placed, METH_NOARGS},
        {"answer", (PyCFunction)py_answer, METH_VARARGS},
        {"running", (PyCFunction)py_running, METH_NOARGS},
        {"held_bytes", (PyCFunction)py_held_bytes, METH_NOARGS},
        {"take_usage", (PyCFunction)py_take_usage, METH_NOARGS},
        {"fileno", (PyCFunction)writer_fileno, METH_NOARGS},
        {"close", (PyCFunction)py_close_writer, METH_NOARGS},
        {NULL},
    },
};
