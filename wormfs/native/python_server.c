/* library.ChunkServer */
#include "python.h"

#include "reads.h"
#include "writes.h"

static PyObject *server_new(PyTypeObject *type, PyObject *arguments, PyObject *keywords)
{
    static char *names[] = {"methods", "readers_max", "long_bytes", "seek_s", "bytes_s", "bounds_s", "parity", NULL};
    struct server made = {.references = 1};
    PyObject *bounds;
    const char *parity;
    Py_ssize_t parity_bytes;

    if (!PyArg_ParseTupleAndKeywords(arguments, keywords, "$(III)inddO!y#", names, &made.methods[GET_CHUNK],
                                     &made.methods[PUT_CHUNK], &made.methods[FORWARD_CHUNK], &made.readers_max,
                                     &made.long_bytes, &made.seek_s, &made.bytes_s, &PyTuple_Type, &bounds, &parity,
                                     &parity_bytes))
        return NULL;
    if (PyTuple_GET_SIZE(bounds) > BOUNDS_MAX || made.readers_max < 1 || parity_bytes != sizeof made.parity)
        return PyErr_Format(PyExc_ValueError, "more than %d bounds, no reader, or a wrong table", BOUNDS_MAX);
    memcpy(&made.parity, parity, parity_bytes);
    for (; made.bound_count < PyTuple_GET_SIZE(bounds); made.bound_count++)
        made.bounds_s[made.bound_count] = PyFloat_AsDouble(PyTuple_GET_ITEM(bounds, made.bound_count));
    ChunkServer *self = PyErr_Occurred() ? NULL : (ChunkServer *)type->tp_alloc(type, 0);
    if (self && !(self->server = malloc(sizeof made))) {
        Py_DECREF(self);
        return PyErr_NoMemory();
    }
    if (self)
        *self->server = made;
    return (PyObject *)self;
}

static void server_dealloc(ChunkServer *self)
{
    pool_lock();
    if (self->server)
        server_unreference(self->server);
    pool_unlock();
    Py_TYPE(self)->tp_free(self);
}

static PyObject *server_serve_disk(ChunkServer *self, PyObject *arguments)
{
    const char *chunks_path, *cluster_id;
    unsigned number;
    int takes_direct;

    if (!PyArg_ParseTuple(arguments, "Iysp", &number, &chunks_path, &cluster_id, &takes_direct))
        return NULL;
    pool_lock();
    bool is_served = disk_serve(self->server, number, chunks_path, cluster_id, takes_direct);
    pool_unlock();
    return is_served ? Py_NewRef(Py_None) : PyErr_NoMemory();
}

static PyObject *server_stop_disk(ChunkServer *self, PyObject *arguments)
{
    unsigned number;

    if (!PyArg_ParseTuple(arguments, "I", &number))
        return NULL;
    pool_lock();
    disk_stop(self->server, number);
    for (struct item *each = self->server->writers.first; each; each = each->next)
        if (((struct writer *)each)->number == number)
            writer_stop((struct writer *)each);
    pool_unlock();
    Py_RETURN_NONE;
}

static PyObject *server_fence(ChunkServer *self, PyObject *argument)
{
    uint64_t stripe_id = PyLong_AsUnsignedLongLong(argument);

    if (PyErr_Occurred())
        return NULL;
    pool_lock();
    self->server->fence = stripe_id > self->server->fence ? stripe_id : self->server->fence;
    pool_unlock();
    Py_RETURN_NONE;
}

static PyObject *server_take_usage(ChunkServer *self, PyObject *arguments)
{
    unsigned number;

    if (!PyArg_ParseTuple(arguments, "I", &number))
        return NULL;
    pool_lock();
    struct usage usage = disk_take_usage(self->server, number);
    pool_unlock();
    return Py_BuildValue("(dd)", usage.busy_ns / 1e9, usage.done_ns / 1e9);
}

static PyObject *server_set_keys(ChunkServer *self, PyObject *arguments)
{
    struct key keys[KEYS_MAX];
    PyObject *given;
    int count = 0;

    if (!PyArg_ParseTuple(arguments, "O!", &PyList_Type, &given))
        return NULL;
    for (Py_ssize_t at = 0; at < PyList_GET_SIZE(given) && count < KEYS_MAX; at++) {
        const char *secret;
        Py_ssize_t size;

        if (!PyArg_Parse(PyList_GET_ITEM(given, at), "(Iy#)", &keys[count].number, &secret, &size))
            return NULL;
        if (size <= SECRET_MAX_BYTES) {
            memcpy(keys[count].secret, secret, size);
            keys[count++].size = size;
        }
    }
    pool_lock();
    memcpy(self->server->keys, keys, count * sizeof *keys);
    self->server->key_count = count;
    pool_unlock();
    Py_RETURN_NONE;
}

static PyObject *server_take_counts(ChunkServer *self, PyObject *arguments)
{
    unsigned method;

    if (!PyArg_ParseTuple(arguments, "I", &method))
        return NULL;
    if (method >= METHOD_COUNT)
        return PyErr_Format(PyExc_IndexError, "there are %d methods", METHOD_COUNT);
    pool_lock();
    struct counts counts = self->server->counts[method];
    self->server->counts[method] = (struct counts){0};
    pool_unlock();
    PyObject *buckets = PyList_New(self->server->bound_count + 1);
    for (int at = 0; buckets && at <= self->server->bound_count; at++) {
        PyObject *count = PyLong_FromUnsignedLongLong(counts.buckets[at]);

        if (count)
            PyList_SET_ITEM(buckets, at, count);
        else
            Py_CLEAR(buckets);
    }
    return Py_BuildValue("(KNd)", (unsigned long long)counts.served_bytes, buckets, counts.total_s);
}

PyTypeObject server_type = {
    PyVarObject_HEAD_INIT(NULL, 0).tp_name = "wormfs.native.library.ChunkServer",
    .tp_basicsize = sizeof(ChunkServer),
    .tp_new = server_new,
    .tp_dealloc = (destructor)server_dealloc,
    .tp_flags = Py_TPFLAGS_DEFAULT,
    .tp_methods = (PyMethodDef[]){
        {"serve_disk", (PyCFunction)server_serve_disk, METH_VARARGS},
        {"stop_disk", (PyCFunction)server_stop_disk, METH_VARARGS},
        {"take_usage", (PyCFunction)server_take_usage, METH_VARARGS},
        {"set_keys", (PyCFunction)server_set_keys, METH_VARARGS},
        {"take_counts", (PyCFunction)server_take_counts, METH_VARARGS},
        {"fence", (PyCFunction)server_fence, METH_O},
        {NULL},
    },
};
