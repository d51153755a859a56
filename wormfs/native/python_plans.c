/* library.Plans */
#include "python.h"

#include <sys/eventfd.h>

#include "plans.h"

typedef struct {
    PyObject_HEAD
    struct plans plans;
    unsigned generation;
} Plans;

/* A plan keeps its memory and its Plans alive, until Python takes it. */
struct pinned_plan {
    struct plan plan;
    Py_buffer memory;
};

static PyObject *plans_new(PyTypeObject *type, PyObject *arguments, PyObject *keywords)
{
    int device;
    Plans *self = PyArg_ParseTuple(arguments, "i", &device) ? (Plans *)type->tp_alloc(type, 0) : NULL;

    if (!self)
        return NULL;
    self->generation = pool_generation();
    self->plans = (struct plans){.device = device, .signal = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK)};
    if (self->plans.signal >= 0)
        return (PyObject *)self;
    int error = errno;
    Py_DECREF(self);
    return raise_errno(error);
}

static void plans_dealloc(Plans *self)
{
    close(self->plans.signal);
    Py_TYPE(self)->tp_free(self);
}

/* A plan that answers with the bytes [start, end) of `memory`. It takes that, or releases it and returns NULL. */
static struct pinned_plan *plan_new(Plans *self, uint64_t unique, Py_buffer *memory, Py_ssize_t start, Py_ssize_t end)
{
    struct pinned_plan *made = NULL;

    if (self->generation != pool_generation())
        raise_errno(EBADF);
    else if (start < 0 || end <= start || end > memory->len || end > DATA_MAX_BYTES)
        PyErr_SetString(PyExc_ValueError, "the answer is empty, too long, or not within its memory");
    else if (!(made = malloc(sizeof *made)))
        PyErr_NoMemory();
    if (!made) {
        PyBuffer_Release(memory);
        return NULL;
    }
    made->plan = (struct plan){
        .plans = &self->plans,
        .number = ++self->plans.begun,
        .unique = unique,
        .content = {(char *)memory->buf + start, end - start},
        .began_ns = now_ns(),
    };
    made->memory = *memory;
    Py_INCREF(self);
    return made;
}

static void plan_free(Plans *self, struct pinned_plan *pinned)
{
    PyBuffer_Release(&pinned->memory);
    free(pinned);
    Py_DECREF(self);
}

static PyObject *plans_answer(Plans *self, PyObject *arguments)
{
    unsigned long long unique;
    Py_buffer content;

    if (!PyArg_ParseTuple(arguments, "Ky*", &unique, &content))
        return NULL;
    struct pinned_plan *made = plan_new(self, unique, &content, 0, content.len);
    if (!made)
        return NULL;
    pool_lock();
    plan_answer(&made->plan);
    pool_wake();
    pool_unlock();
    Py_RETURN_NONE;
}

static PyObject *plans_fetch(Plans *self, PyObject *arguments)
{
    unsigned long long unique, request_id;
    Py_ssize_t size, start, end;
    unsigned offset_bytes;
    const char *frame;
    Py_buffer blocks;
    Link *via;

    if (!PyArg_ParseTuple(arguments, "KO!Ky#Iw*nn", &unique, &link_type, &via, &request_id, &frame, &size,
                          &offset_bytes, &blocks, &start, &end))
        return NULL;
    struct pinned_plan *made = plan_new(self, unique, &blocks, start, end);
    if (!made)
        return NULL;
    struct expectation *expectation = malloc(sizeof *expectation + sizeof(struct iovec));
    struct outgoing *request = size ? outgoing_new(frame, size, 0) : NULL;
    struct link *link = expectation && request ? lock_link(via) : (void *)PyErr_NoMemory();
    if (!link) {
        free(expectation);
        free(request);
        plan_free(self, made);
        return NULL;
    }
    made->plan.offset_bytes = offset_bytes;
    *expectation = (struct expectation){.request_id = request_id, .plan = &made->plan, .count = 1};
    expectation->targets[0] = (struct iovec){blocks.buf, blocks.len};
    queue_append(&link->expectations, expectation);
    link_enqueue(link, request);
    if (link->has_ended || link->send_error)
        link_forget(link, request_id);
    link_schedule(link);
    pool_unlock();
    Py_RETURN_NONE;
}

static PyObject *py_take_plan(Plans *self, PyObject *unused)
{
    pool_lock();
    struct plan *plan = self->generation == pool_generation() ? plans_take(&self->plans) : NULL;
    pool_unlock();
    if (!plan)
        Py_RETURN_NONE;
    PyObject *taken = Py_BuildValue("(KOnd)", (unsigned long long)plan->unique, plan->has_failed ? Py_False : Py_True,
                                    (Py_ssize_t)plan->received_bytes, (plan->ended_ns - plan->began_ns) / 1e9);
    plan_free(self, (void *)plan);
    return taken;
}

static PyObject *py_signal_ends(Plans *self, PyObject *unused)
{
    pool_lock();
    if (self->generation == pool_generation())
        plans_signal_ends(&self->plans);
    pool_unlock();
    Py_RETURN_NONE;
}

static PyObject *py_finish_plans(Plans *self, PyObject *unused)
{
    pool_lock();
    if (self->generation == pool_generation())
        plans_finish(&self->plans);
    pool_unlock();
    Py_RETURN_NONE;
}

static PyObject *plans_fileno(Plans *self, PyObject *unused)
{
    return PyLong_FromLong(self->plans.signal);
}

PyTypeObject plans_type = {
    PyVarObject_HEAD_INIT(NULL, 0).tp_name = "wormfs.native.library.Plans",
    .tp_basicsize = sizeof(Plans),
    .tp_new = plans_new,
    .tp_dealloc = (destructor)plans_dealloc,
    .tp_flags = Py_TPFLAGS_DEFAULT,
    .tp_methods = (PyMethodDef[]){
        {"answer", (PyCFunction)plans_answer, METH_VARARGS},
        {"fetch", (PyCFunction)plans_fetch, METH_VARARGS},
        {"take", (PyCFunction)py_take_plan, METH_NOARGS},
        {"signal_ends", (PyCFunction)py_signal_ends, METH_NOARGS},
        {"finish", (PyCFunction)py_finish_plans, METH_NOARGS},
        {"fileno", (PyCFunction)plans_fileno, METH_NOARGS},
        {NULL},
    },
};
