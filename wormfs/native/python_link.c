/* library.Link */
#include "python.h"

#include <sys/eventfd.h>
#include <sys/socket.h>

static ssize_t plain_receive(void *descriptor, void *target, size_t size)
{
    ssize_t count = recv((intptr_t)descriptor, target, size, MSG_DONTWAIT);

    return count < 0 ? -errno : count;
}

static ssize_t plain_send(void *descriptor, const struct iovec *parts, int count)
{
    struct msghdr message = {.msg_iov = (struct iovec *)parts, .msg_iovlen = count};
    ssize_t sent = sendmsg((intptr_t)descriptor, &message, MSG_DONTWAIT | MSG_NOSIGNAL);

    return sent < 0 ? -errno : sent;
}

static PyObject *link_new(PyTypeObject *type, PyObject *arguments, PyObject *keywords)
{
    static char *names[] = {"descriptor", "transport", "received", "is_server", "message_max_bytes", NULL};
    PyObject *capsule;
    const char *received;
    Py_ssize_t size, message_max_bytes;
    int descriptor, is_server;

    if (!PyArg_ParseTupleAndKeywords(arguments, keywords, "iOy#$pn", names, &descriptor, &capsule, &received, &size,
                                     &is_server, &message_max_bytes))
        return NULL;
    struct transport plain = {plain_receive, plain_send, (void *)(intptr_t)descriptor};
    struct transport *transport = capsule == Py_None ? &plain : PyCapsule_GetPointer(capsule, TRANSPORT_CAPSULE);
    Link *self = transport ? (Link *)type->tp_alloc(type, 0) : NULL;
    if (!self)
        return NULL;
    self->transport = Py_NewRef(capsule);
    pool_lock();
    self->generation = pool_generation();
    self->link = link_open(descriptor, transport, is_server, message_max_bytes, received, size);
    int error = errno;
    pool_unlock();
    if (self->link)
        return (PyObject *)self;
    Py_DECREF(self);
    return raise_errno(error);
}

static bool is_ours(const Link *self)
{
    return self->link && self->generation == pool_generation();
}

struct link *lock_link(Link *self)
{
    if (!is_ours(self))
        return (void *)raise_errno(EBADF);
    pool_lock();
    return self->link;
}

static void free_expectation(struct expectation *expectation)
{
    if (expectation)
        unpin(expectation->lent);
    free(expectation);
}

static PyObject *py_reap(Link *self, PyObject *unused)
{
    PyObject *tickets = PyList_New(0);
    struct queue sent = {0};

    if (is_ours(self)) {
        pool_lock();
        sent = self->link->sent;
        self->link->sent = (struct queue){0};
        pool_unlock();
    }
    for (struct outgoing *each; (each = queue_pop(&sent)); free(each)) {
        PyObject *ticket = tickets ? PyLong_FromUnsignedLongLong(each->ticket) : NULL;

        if (!ticket || PyList_Append(tickets, ticket) < 0)
            Py_CLEAR(tickets);
        Py_XDECREF(ticket);
        unpin(each->lent);
    }
    return tickets;
}

static PyObject *py_close(Link *self, PyObject *unused)
{
    if (is_ours(self)) {
        pool_lock();
        link_close(self->link);
        struct queue expectations = self->link->expectations;
        self->link->expectations = (struct queue){0};
        pool_unlock();
        while (expectations.count)
            free_expectation(queue_pop(&expectations));
    }
    return py_reap(self, NULL);
}

static void link_dealloc(Link *self)
{
    PyObject *kind, *error, *trace;

    PyErr_Fetch(&kind, &error, &trace);
    Py_XDECREF(py_close(self, NULL));
    PyErr_Restore(kind, error, trace);
    if (is_ours(self)) {
        pool_lock();
        link_unreference(self->link);
        pool_unlock();
    }
    Py_DECREF(self->transport);
    Py_TYPE(self)->tp_free(self);
}

static PyObject *py_enqueue(Link *self, PyObject *arguments)
{
    PyObject *data = NULL;
    const char *head;
    Py_ssize_t size;
    unsigned long long ticket = 0;
    int signals = 0;

    if (!PyArg_ParseTuple(arguments, "y#|OKp", &head, &size, &data, &ticket, &signals))
        return NULL;
    if (!size || (data && !ticket))
        return PyErr_Format(PyExc_ValueError, "an empty frame, or data without a ticket");
    struct lent *lent = data ? pin(data, PyBUF_SIMPLE) : NULL;
    if (data && !lent)
        return NULL;
    struct outgoing *outgoing = outgoing_new(head, size, lent ? lent->count : 0);
    struct link *link = outgoing ? lock_link(self) : (void *)PyErr_NoMemory();
    if (!link) {
        unpin(lent);
        free(outgoing);
        return NULL;
    }
    if (lent)
        list_parts(lent, outgoing->parts + 1);
    outgoing->lent = lent;
    outgoing->ticket = ticket;
    outgoing->signals = signals;
    link_enqueue(link, outgoing);
    pool_unlock();
    Py_RETURN_NONE;
}

static PyObject *py_start_link(Link *self, PyObject *unused)
{
    struct link *link = lock_link(self);

    if (!link)
        return NULL;
    link_start(link);
    pool_unlock();
    Py_RETURN_NONE;
}

static PyObject *py_flush(Link *self, PyObject *now)
{
    struct link *link = lock_link(self);

    if (!link)
        return NULL;
    (now == Py_True ? link_flush : link_schedule)(link);
    pool_unlock();
    Py_RETURN_NONE;
}

static PyObject *py_withdraw(Link *self, PyObject *argument)
{
    uint64_t ticket = PyLong_AsUnsignedLongLong(argument);
    struct link *link = PyErr_Occurred() ? NULL : lock_link(self);

    if (!link)
        return NULL;
    bool is_sent = !ticket || link_withdraw(link, ticket);
    pool_unlock();
    return PyBool_FromLong(is_sent);
}

static PyObject *py_expect(Link *self, PyObject *arguments)
{
    unsigned long long request_id;
    PyObject *targets;

    if (!PyArg_ParseTuple(arguments, "KO", &request_id, &targets))
        return NULL;
    struct lent *lent = pin(targets, PyBUF_WRITABLE);
    if (!lent)
        return NULL;
    struct expectation *made = malloc(sizeof *made + lent->count * sizeof(struct iovec));
    struct link *link = made ? lock_link(self) : (void *)PyErr_NoMemory();
    if (!link) {
        unpin(lent);
        free(made);
        return NULL;
    }
    *made = (struct expectation){.request_id = request_id, .lent = lent, .count = lent->count};
    list_parts(lent, made->targets);
    queue_append(&link->expectations, made);
    pool_unlock();
    Py_RETURN_NONE;
}

static PyObject *py_forget(Link *self, PyObject *argument)
{
    uint64_t request_id = PyLong_AsUnsignedLongLong(argument);
    struct link *link = PyErr_Occurred() ? NULL : lock_link(self);

    if (!link)
        return NULL;
    struct expectation *forgotten = link_forget(link, request_id);
    pool_unlock();
    free_expectation(forgotten);
    Py_RETURN_NONE;
}

static PyObject *py_take(Link *self, PyObject *unused)
{
    struct link *link = lock_link(self);

    if (!link)
        return NULL;
    struct incoming *incoming = link_take(link);
    bool has_ended = link->has_ended;
    int error = link->receive_error;
    pool_unlock();
    if (!incoming && has_ended)
        return error ? raise_errno(error) : PyErr_Format(PyExc_EOFError, "the stream has ended");
    if (!incoming)
        Py_RETURN_NONE;
    PyObject *taken = Py_BuildValue("(y#y#Nny#)", incoming->bytes, (Py_ssize_t)FRAME_HEADER_BYTES,
                                    incoming->bytes + FRAME_HEADER_BYTES, incoming->size - FRAME_HEADER_BYTES,
                                    take_memory(incoming), incoming->received_bytes, incoming->checksums,
                                    incoming->checksums_bytes);
    pool_lock();
    incoming_free(incoming);
    pool_unlock();
    return taken;
}

static PyObject *py_acknowledge(Link *self, PyObject *unused)
{
    eventfd_t count;

    if (is_ours(self) && !self->link->is_closed) /* only Python closes it */
        eventfd_read(self->link->signal, &count);
    struct link *link = lock_link(self);
    if (!link)
        return NULL;
    link->is_signalled = link->signals_progress = false;
    bool has_input = link->inbox.count || link->has_ended;
    pool_unlock();
    return PyBool_FromLong(has_input);
}

static PyObject *py_signal_progress(Link *self, PyObject *unused)
{
    struct link *link = lock_link(self);

    if (!link)
        return NULL;
    bool has_output = link->signals_progress = link->output.count;
    pool_unlock();
    return PyBool_FromLong(has_output);
}

static PyObject *py_output(Link *self, PyObject *unused)
{
    struct link *link = lock_link(self);

    if (!link)
        return NULL;
    Py_ssize_t size = link->output_bytes, count = link->output.count;
    int error = link->send_error;
    pool_unlock();
    return Py_BuildValue("(nni)", size, count, error);
}

static PyObject *py_serve_chunks(Link *self, PyObject *arguments)
{
    ChunkServer *server;
    const char *identity;
    PyObject *shares;
    int may_call[METHOD_COUNT];

    if (!PyArg_ParseTuple(arguments, "O!(ppp)zO!", &server_type, &server, &may_call[GET_CHUNK], &may_call[PUT_CHUNK],
                          &may_call[FORWARD_CHUNK], &identity, &PyTuple_Type, &shares))
        return NULL;
    struct rights *rights = calloc(1, sizeof *rights + PyTuple_GET_SIZE(shares) * sizeof *rights->shares);
    if (!rights || (identity && !(rights->identity = strdup(identity))))
        PyErr_NoMemory();
    else if (is_ours(self) && self->link->rights) /* only Python sets them */
        PyErr_SetString(PyExc_ValueError, "a link gets rights only once");
    for (Py_ssize_t at = 0; at < PyTuple_GET_SIZE(shares) && !PyErr_Occurred(); at++) {
        unsigned long long share;
        int is_writable;

        /* No capability names a higher share. */
        if (PyArg_Parse(PyTuple_GET_ITEM(shares, at), "(Kp)", &share, &is_writable) && share <= UINT32_MAX)
            rights->shares[rights->share_count++] = (struct share){share, is_writable};
    }
    struct link *link = PyErr_Occurred() ? NULL : lock_link(self);
    if (!link) {
        free(rights ? rights->identity : NULL);
        free(rights);
        return NULL;
    }
    for (int method = 0; method < METHOD_COUNT; method++)
        rights->may_call[method] = may_call[method];
    rights->server = server->server;
    rights->server->references++;
    link->rights = rights;
    pool_unlock();
    Py_RETURN_NONE;
}

static PyObject *py_stop_serving(Link *self, PyObject *unused)
{
    struct link *link = lock_link(self);

    if (!link)
        return NULL;
    if (link->rights)
        memset(link->rights->may_call, 0, sizeof link->rights->may_call);
    pool_unlock();
    Py_RETURN_NONE;
}

static PyObject *py_fileno(Link *self, PyObject *unused)
{
    return PyLong_FromLong(self->link->signal);
}

PyTypeObject link_type = {
    PyVarObject_HEAD_INIT(NULL, 0).tp_name = "wormfs.native.library.Link",
    .tp_basicsize = sizeof(Link),
    .tp_new = link_new,
    .tp_dealloc = (destructor)link_dealloc,
    .tp_flags = Py_TPFLAGS_DEFAULT,
    .tp_methods = (PyMethodDef[]){
        {"start", (PyCFunction)py_start_link, METH_NOARGS},
        {"enqueue", (PyCFunction)py_enqueue, METH_VARARGS},
        {"flush", (PyCFunction)py_flush, METH_O},
        {"withdraw", (PyCFunction)py_withdraw, METH_O},
        {"reap", (PyCFunction)py_reap, METH_NOARGS},
        {"output", (PyCFunction)py_output, METH_NOARGS},
        {"expect", (PyCFunction)py_expect, METH_VARARGS},
        {"forget", (PyCFunction)py_forget, METH_O},
        {"take", (PyCFunction)py_take, METH_NOARGS},
        {"fileno", (PyCFunction)py_fileno, METH_NOARGS},
        {"acknowledge", (PyCFunction)py_acknowledge, METH_NOARGS},
        {"signal_progress", (PyCFunction)py_signal_progress, METH_NOARGS},
        {"serve_chunks", (PyCFunction)py_serve_chunks, METH_VARARGS},
        {"stop_serving", (PyCFunction)py_stop_serving, METH_NOARGS},
        {"close", (PyCFunction)py_close, METH_NOARGS},
        {NULL},
    },
};
