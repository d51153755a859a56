/* Reads the kernel's requests before libfuse does. Python answers some of them; the others go to pyfuse3.
 *
 * This file is both a Python module and an interposed library. It is loaded globally before pyfuse3, so
 * pyfuse3 calls the fuse_* functions below instead of those of libfuse. pyfuse3 does so from one thread
 * only, and holds Python's global lock.
 */
#include "receiver.h"

#define FUSE_USE_VERSION 35
#include <fuse_lowlevel.h>
#undef fuse_session_new /* a macro since libfuse 3.17 */

#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/fuse.h>
#include <poll.h>
#include <sched.h>
#include <string.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

#define OPCODES 128
#define RESENT (1ULL << 63) /* FUSE_UNIQUE_RESEND */
#define COPIED_MAX_BYTES (64 << 10) /* handlers get longer data of a write from `data_of_write` */
#define EXPECTED_WITHIN 4 /* requests; if none of them is a long write, the writer has paused */
#define AT_A_STRETCH 16 /* requests that one call of `read` answers at most: then Python looks for other work */
#define READ_WEIGHT 2 /* a read counts as so many of them: it copies much, or waits for a node */

static unsigned char taken[OPCODES];
static PyObject *receiver; /* called with each request of a taken opcode, see `take` */
static PyObject *at_once[OPCODES];
static PyObject *count_answer[OPCODES]; /* called with the seconds that `at_once` took, after the reply has left */

static int device = -1;
/* The request read last. It is copied out of here before the next one is read. */
static char own_input[INPUT_BYTES] __attribute__((aligned(4096)));
static struct reception last = {own_input}; /* or the buffer of the journal, or one from the thread */
static struct fuse_in_header handled; /* the request that pyfuse3 got last, until `caller` returns it */
static int is_bulk;                   /* the last request was a long write, or is not answered yet: no other follows soon */
static int is_attached; /* pyfuse3 has made its session through this library */
static int is_passive;  /* libfuse reads the requests itself */
static int is_prompt; /* the last wait ended with a request: a program sends one after the other */

static int is_unanswered; /* the request in `last` has no reply yet, as far as this file knows */
static int is_repeated;   /* an earlier process has read it */
static int is_offered;    /* Python's handlers are looking at it */
static PyObject *repeated, *on_repeated; /* see `repeat` */
static PyObject *failed;                 /* see `serve_again` */
static int has_failed;                   /* the request in `last` is one of these */
static PyObject *next_target;            /* see `expect_write` */
static int uses_thread;
static int since_write, between_writes; /* other requests since the last long write, and before it */

#define header ((const struct fuse_in_header *)last.input)

/* A function of the libfuse that pyfuse3 has loaded. Its soname is 3 up to libfuse 3.16, and 4 since 3.17. */
static void *libfuse(const char *name)
{
    static void *library;
    void *found = NULL;

    if (!library)
        library = dlopen("libfuse3.so.4", RTLD_NOW | RTLD_NOLOAD);
    if (!library)
        library = dlopen("libfuse3.so.3", RTLD_NOW | RTLD_NOLOAD);
    if (library)
        found = dlsym(library, name);
    if (!found)
        Py_FatalError("pyfuse3 uses a libfuse that WormFS does not know: it supports 3.14 to 3.18");
    return found;
}

/* --- reading requests ------------------------------------------------------------------------------ */

static long long now_ns(void)
{
    struct timespec now;

    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000000000LL + now.tv_nsec;
}

static int is_long_write(void)
{
    return header->opcode == FUSE_WRITE && last.size - WRITE_HEAD_BYTES > COPIED_MAX_BYTES;
}

/* Python's memory for the data of the next write, if it has any. */
static PyObject *expected_target(void)
{
    PyObject *target = PyObject_CallNoArgs(next_target);

    if (!target)
        PyErr_WriteUnraisable(NULL);
    else if (!PyMemoryView_Check(target))
        Py_CLEAR(target);
    return target;
}

/* Read a request, or let the thread do so if a long write is due. */
static void receive_next(void)
{
    int is_for_thread = uses_thread && next_target && since_write == between_writes;

    if (next_target) {
        if (!is_for_thread && !poll(&(struct pollfd){.fd = device, .events = POLLIN}, 1, 0)) /* cheaper than a target */
            return;
        last.target = expected_target();
    }
    if (!is_for_thread || !last.target || !receiver_begin(device, &last))
        receive(device, &last);
}

static void read_device(void)
{
    Py_CLEAR(last.target);
    last.size = 0;
    if (receiver_signal() >= 0)
        receiver_take(&last);
    if (!last.size && receiver_signal() < 0)
        receive_next();
    if (is_long_write()) {
        between_writes = since_write % EXPECTED_WITHIN;
        since_write = 0;
    } else if (last.size && next_target && ++since_write == EXPECTED_WITHIN)
        Py_CLEAR(next_target);
    if (last.target && (!is_long_write() || header->unique & RESENT || taken[FUSE_WRITE] ||
                        last.size - WRITE_HEAD_BYTES > target_bytes(&last)))
        leave_target(&last);
}

/* Returns 0, or the errno with which the kernel refused the reply. ENOENT: the request was interrupted. */
static int send_answer(uint64_t unique, int error, const void *body, size_t size)
{
    struct fuse_out_header head = {sizeof head + size, -error, unique};
    struct iovec parts[2] = {{&head, sizeof head}, {(void *)body, size}};

    if (unique == header->unique)
        is_unanswered = 0;
    return writev(device, parts, size ? 2 : 1) < 0 ? errno : 0;
}

/* Let Python look at a request that an earlier process has read. Returns whether `last` has one to serve. */
static int is_served_again(PyObject *request)
{
    uint64_t unique = ((const struct fuse_in_header *)PyBytes_AS_STRING(request))->unique;
    PyObject *returned = PyObject_CallOneArg(on_repeated, request);
    const char *body = NULL;
    Py_ssize_t size = 0;
    int error = EIO;

    last.size = 0;
    if (returned && PyBytes_Check(returned) && PyBytes_GET_SIZE(returned) <= INPUT_BYTES)
        memcpy(last.input, PyBytes_AS_STRING(returned), last.size = PyBytes_GET_SIZE(returned));
    else {
        if (!returned || !PyArg_ParseTuple(returned, "iy#", &error, &body, &size))
            PyErr_WriteUnraisable(NULL);
        send_answer(unique, error, body, size);
    }
    Py_XDECREF(returned);
    return last.size > 0;
}

static void read_input(void)
{
    PyObject *request;
    int is_there;

    if (is_unanswered)
        journal_keep_request(device, header);
    if ((has_failed = PyList_GET_SIZE(failed) > 0)) {
        request = PyList_GET_ITEM(failed, 0);
        memcpy(last.input, PyBytes_AS_STRING(request), last.size = PyBytes_GET_SIZE(request));
        PySequence_DelItem(failed, 0);
        is_unanswered = 0; /* the journal has it */
        /* An interrupt that came meanwhile found no handler. This has the kernel repeat it (see journal.c). */
        send_answer(header->unique | 1, EAGAIN, NULL, 0);
        return;
    }
    do {
        if ((is_repeated = repeated && PyList_GET_SIZE(repeated)))
            request = PyObject_CallMethod(repeated, "pop", "i", 0);
        else {
            read_device();
            if (last.size <= 0 || !(header->unique & RESENT) || header->opcode == FUSE_INTERRUPT || !on_repeated)
                break;
            request = PyBytes_FromStringAndSize(last.input, last.size);
        }
        if (!request)
            Py_FatalError("no memory for a request");
        is_there = is_served_again(request);
        Py_DECREF(request);
    } while (!is_there);
    is_unanswered = last.size > 0;
}

/* Send the reply that Python returned: a body or an errno. Python returns True if the request needs no reply,
 * and None if it does not answer the request; only then the result is 0. Takes the reference. */
static int is_answered(PyObject *returned)
{
    int is_answer = 1;

    if (!returned) {
        PyErr_WriteUnraisable(NULL);
        send_answer(header->unique, EIO, NULL, 0);
        return 1;
    }
    if (PyBytes_CheckExact(returned))
        send_answer(header->unique, 0, PyBytes_AS_STRING(returned), PyBytes_GET_SIZE(returned));
    else if (PyMemoryView_Check(returned)) /* a contiguous one */
        send_answer(header->unique, 0, PyMemoryView_GET_BUFFER(returned)->buf, PyMemoryView_GET_BUFFER(returned)->len);
    else if (PyLong_CheckExact(returned))
        send_answer(header->unique, (int)PyLong_AsLong(returned), NULL, 0);
    else
        is_answer = returned == Py_True;
    Py_DECREF(returned);
    return is_answer;
}

/* Offer the request to Python's handlers. Returns whether one of them answers it, now or later. */
static int is_taken(void)
{
    const char *body = last.input + sizeof *header;
    Py_ssize_t size = last.size - sizeof *header;
    PyObject *returned, *arguments[2];
    long long began_ns;
    double took_s;

    if (header->opcode >= OPCODES || has_failed)
        return 0;
    if (taken[header->opcode]) {
        returned = PyObject_CallFunction(receiver, "IKKIIIy#", header->opcode, (unsigned long long)header->unique,
                                         (unsigned long long)header->nodeid, header->uid, header->gid,
                                         header->pid, body, size);
        if (returned != Py_NotImplemented) {
            is_answered(returned);
            return 1;
        }
        Py_DECREF(returned);
    }
    if (is_long_write())
        size = sizeof(struct fuse_write_in);
    if (!at_once[header->opcode] || (size > COPIED_MAX_BYTES && header->opcode != FUSE_WRITE))
        return 0;
    began_ns = now_ns();
    arguments[0] = PyLong_FromUnsignedLongLong(header->nodeid);
    arguments[1] = PyBytes_FromStringAndSize(body, size);
    returned = arguments[0] && arguments[1]
                   ? PyObject_Vectorcall(at_once[header->opcode], arguments, 2, NULL)
                   : NULL;
    Py_XDECREF(arguments[0]);
    Py_XDECREF(arguments[1]);
    took_s = (now_ns() - began_ns) / 1e9;
    if (returned == Py_Ellipsis) {
        Py_DECREF(returned);
        return is_bulk = 1;
    }
    if (!is_answered(returned))
        return 0;
    if (!(returned = PyObject_CallFunction(count_answer[header->opcode], "d", took_s)))
        PyErr_WriteUnraisable(NULL);
    Py_XDECREF(returned);
    return 1;
}

/* Returns whether a request came within this time.
 *
 * A thread that sleeps often wakes on another processor, where its code and data are not cached. That costs more
 * than most requests. So this thread stays awake while requests come promptly, but lets all others run first. */
static int wait_for_request(long wait_ns)
{
    struct pollfd polled = {.fd = device, .events = POLLIN};
    struct timespec wait = {.tv_nsec = wait_ns};
    long long until_ns = now_ns() + wait_ns;

    if (!is_prompt)
        return is_prompt = ppoll(&polled, 1, &wait, NULL) > 0;
    do {
        sched_yield();
        is_prompt = poll(&polled, 1, 0) > 0;
    } while (!is_prompt && now_ns() < until_ns);
    return is_prompt;
}

PyDoc_STRVAR(read_doc, "read(descriptor, wait_us)\n\n"
                       "Read requests from the FUSE device and let Python's handlers answer theirs. Returns True when there\n"
                       "is a request for pyfuse3, else False. Blocks for `wait_us` at most, without the global lock; not\n"
                       "after a long write, nor after a read or write that tasks or threads serve.");

static PyObject *read_requests(PyObject *module, PyObject *const *arguments, Py_ssize_t count)
{
    long wait_ns;
    int descriptor, left, ready;

    if (count != 2)
        return PyErr_Format(PyExc_TypeError, "read needs a descriptor and a time");
    descriptor = (int)PyLong_AsLong(arguments[0]);
    wait_ns = PyLong_AsLong(arguments[1]) * 1000;
    if (PyErr_Occurred())
        return NULL;
    if (device != descriptor) {
        device = descriptor;
        fcntl(device, F_SETFL, fcntl(device, F_GETFL) | O_NONBLOCK);
    }
    for (left = AT_A_STRETCH; left; left--) {
        read_input();
        if (!last.size && wait_ns && !is_bulk && receiver_signal() < 0) {
            Py_BEGIN_ALLOW_THREADS
            ready = wait_for_request(wait_ns);
            Py_END_ALLOW_THREADS
            if (ready)
                read_input();
        }
        if (!last.size)
            Py_RETURN_FALSE;
        is_offered = 1;
        is_bulk = is_long_write();
        ready = last.size < 0 || !is_taken();
        is_offered = 0;
        if (ready) {
            leave_target(&last);
            Py_RETURN_TRUE;
        }
        Py_CLEAR(last.target);
        last.size = 0;
        if (header->opcode == FUSE_READ && left > READ_WEIGHT)
            left -= READ_WEIGHT - 1;
    }
    Py_RETURN_FALSE;
}

/* --- in the place of libfuse's functions ----------------------------------------------------------- */

static struct fuse_lowlevel_ops operations;
static void (*init_of_pyfuse3)(void *userdata, struct fuse_conn_info *connection);

static void init(void *userdata, struct fuse_conn_info *connection)
{
    if (init_of_pyfuse3)
        init_of_pyfuse3(userdata, connection);
    if (connection->max_write > WRITE_MAX)
        connection->max_write = WRITE_MAX;
    connection->want |= connection->capable & FUSE_CAP_DONT_MASK; /* a default ACL overrides the umask */
    /* Without a handler the kernel manages locks itself, for this machine alone. */
    if (taken[FUSE_SETLK])
        connection->want |= connection->capable & (FUSE_CAP_POSIX_LOCKS | FUSE_CAP_FLOCK_LOCKS);
#ifdef FUSE_CAP_OVER_IO_URING
    connection->want &= ~FUSE_CAP_OVER_IO_URING; /* libfuse's own threads would get the requests, and not `read` */
#endif
}

/* Start a session with pyfuse3's operations and our `init`. Returns how many bytes of `operations` are set. */
static size_t begin_session(const struct fuse_lowlevel_ops *given, size_t size)
{
    is_attached = 1;
    receiver_reset();
    last.input = journal_input() ? journal_input() : own_input;
    device = -1;
    last.size = 0;
    Py_CLEAR(next_target);
    PyList_SetSlice(failed, 0, PY_SSIZE_T_MAX, NULL);
    if (size > sizeof operations)
        size = sizeof operations;
    memset(&operations, 0, sizeof operations);
    memcpy(&operations, given, size);
    init_of_pyfuse3 = operations.init;
    operations.init = init;
    return size;
}

/* pyfuse3 calls this function if it was built with libfuse 3.16 or older, and else the next one. */
struct fuse_session *fuse_session_new(struct fuse_args *arguments, const struct fuse_lowlevel_ops *given,
                                      size_t size, void *userdata)
{
    __typeof__(fuse_session_new) *next = libfuse("fuse_session_new");

    return next(arguments, &operations, begin_session(given, size), userdata);
}

struct libfuse_version;

struct fuse_session *fuse_session_new_versioned(struct fuse_args *arguments, const struct fuse_lowlevel_ops *given,
                                                size_t size, struct libfuse_version *version, void *userdata)
{
    __typeof__(fuse_session_new_versioned) *next = libfuse("fuse_session_new_versioned");

    return next(arguments, &operations, begin_session(given, size), version, userdata);
}

/* Gives pyfuse3 the size of the request that `read` left in `last`. -EINTR makes pyfuse3 wait again. */
int fuse_session_receive_buf(struct fuse_session *session, struct fuse_buf *buffer)
{
    static void (*exit_session)(struct fuse_session *);

    if (is_passive) {
        __typeof__(fuse_session_receive_buf) *next = libfuse("fuse_session_receive_buf");

        return next(session, buffer);
    }
    if (last.size != -ENODEV)
        return last.size ? (int)last.size : -EINTR;
    if (!exit_session)
        exit_session = libfuse("fuse_session_exit");
    exit_session(session); /* it was unmounted */
    last.size = 0;
    return 0;
}

/* Have libfuse answer INIT, and add that lookups in one directory may run side by side.
 *
 * libfuse 3.14 cannot pass this flag to the kernel. So its reply goes into a pipe, and is sent from here. No
 * other thread uses the device yet. */
static void process_init(struct fuse_session *session, const struct fuse_buf *request,
                         void (*process)(struct fuse_session *, const struct fuse_buf *))
{
    uint32_t offered = ((const struct fuse_init_in *)(header + 1))->flags;
    struct {
        struct fuse_out_header head;
        struct fuse_init_out body;
        char of_newer_versions[1024];
    } reply = {0};
    int ends[2] = {-1, -1}, flags = fcntl(device, F_GETFD), kept = fcntl(device, F_DUPFD_CLOEXEC, 0);
    int is_diverted = kept >= 0 && !pipe2(ends, O_CLOEXEC | O_NONBLOCK) && dup2(ends[1], device) >= 0;
    ssize_t size;

    process(session, request);
    if (is_diverted) {
        if (dup2(kept, device) < 0)
            Py_FatalError("the FUSE device cannot be restored");
        fcntl(device, F_SETFD, flags);
        size = read(ends[0], &reply, sizeof reply) - (ssize_t)sizeof reply.head;
        reply.body.flags |= offered & FUSE_PARALLEL_DIROPS;
        if (size >= 0)
            send_answer(reply.head.unique, -reply.head.error, &reply.body, size);
    }
    close(ends[0]);
    close(ends[1]);
    close(kept);
}

void fuse_session_process_buf(struct fuse_session *session, const struct fuse_buf *buffer)
{
    static void (*next)(struct fuse_session *, const struct fuse_buf *);
    struct fuse_buf ours = {.mem = last.input, .size = last.size};

    if (!next)
        next = libfuse("fuse_session_process_buf");
    if (is_passive) {
        next(session, buffer);
        return;
    }
    last.size = 0;
    handled = *header;
    if (header->opcode == FUSE_INIT)
        journal_keep_init(header);
    is_bulk = header->opcode == FUSE_READ || header->opcode == FUSE_WRITE;
    if (header->opcode == FUSE_INIT && !is_repeated)
        process_init(session, &ours, next);
    else
        next(session, &ours);
}

/* ENOENT means that the request was interrupted. This is no error, but pyfuse3 would log it as one. */
int fuse_reply_err(fuse_req_t request, int error)
{
    static int (*next)(fuse_req_t, int);
    int result;

    if (!next)
        next = libfuse("fuse_reply_err");
    result = next(request, error);
    return result == -ENOENT ? 0 : result;
}

/* --- for Python ------------------------------------------------------------------------------------ */

PyDoc_STRVAR(take_doc, "take(opcodes, receiver, at_once)\n\n"
                       "From now on call receiver(opcode, unique, inode, uid, gid, pid, body) for requests of these\n"
                       "opcodes. It returns None if it calls `answer` later, or NotImplemented if it does not want the\n"
                       "request. For other requests at_once[opcode] may be a pair of functions. answer(inode, body) returns\n"
                       "the reply's body, an errno, True if the request needs no reply, or None if pyfuse3 must answer.\n"
                       "`...`: the data threads answer. Unless it is one of the last two, count(took_s) follows the reply.");

static PyObject *take(PyObject *module, PyObject *arguments)
{
    const unsigned char *opcodes;
    Py_ssize_t count, i;
    PyObject *given, *functions, *key, *pair, *quick, *counter;

    if (!PyArg_ParseTuple(arguments, "y#OO!", &opcodes, &count, &given, &PyDict_Type, &functions))
        return NULL;
    for (i = 0; i < count; i++)
        if (opcodes[i] >= OPCODES)
            return PyErr_Format(PyExc_ValueError, "opcode %d is not below %d", opcodes[i], OPCODES);
    memset(taken, 0, sizeof taken);
    for (i = 0; i < count; i++)
        taken[opcodes[i]] = 1;
    Py_XSETREF(receiver, Py_NewRef(given));
    for (i = 0; i < OPCODES; i++) {
        key = PyLong_FromSsize_t(i);
        if (!key)
            return NULL;
        pair = PyDict_GetItemWithError(functions, key);
        Py_DECREF(key);
        quick = counter = NULL;
        if (pair && !PyArg_ParseTuple(pair, "OO", &quick, &counter))
            return NULL;
        Py_XSETREF(at_once[i], Py_XNewRef(quick));
        Py_XSETREF(count_answer[i], Py_XNewRef(counter));
    }
    Py_RETURN_NONE;
}

PyDoc_STRVAR(answer_doc, "answer(unique, errno, body)\n\n"
                         "Answer a request; errno 0 is success. Returns False if the request was interrupted.\n"
                         "Raises OSError when the kernel refuses it.");

static PyObject *answer(PyObject *module, PyObject *arguments)
{
    unsigned long long unique;
    Py_buffer body;
    int error, refused;

    if (!PyArg_ParseTuple(arguments, "Kiy*", &unique, &error, &body))
        return NULL;
    refused = send_answer(unique, error, body.buf, error ? 0 : body.len);
    PyBuffer_Release(&body);
    if (refused && refused != ENOENT) {
        errno = refused;
        return PyErr_SetFromErrno(PyExc_OSError);
    }
    return PyBool_FromLong(!refused);
}

PyDoc_STRVAR(caller_doc, "caller()\n\n"
                         "Return `unique`, the caller's thread id and the opcode of the request that pyfuse3 got last.\n"
                         "Returns zeros if called again for the same request.");

static PyObject *caller(PyObject *module, PyObject *nothing)
{
    struct fuse_in_header told = handled;

    memset(&handled, 0, sizeof handled);
    return Py_BuildValue("(KII)", (unsigned long long)told.unique, told.pid, told.opcode);
}

PyDoc_STRVAR(asker_doc, "asker()\n\nReturn `unique`, the user and the group of the request that was read last.");

static PyObject *asker(PyObject *module, PyObject *nothing)
{
    return Py_BuildValue("(KII)", (unsigned long long)header->unique, header->uid, header->gid);
}

PyDoc_STRVAR(current_doc, "current()\n\nReturn `unique` and all bytes of the request that is being answered at once.");

static PyObject *current(PyObject *module, PyObject *nothing)
{
    return Py_BuildValue("(Ky#)", (unsigned long long)header->unique, last.input, is_offered ? last.size : 0);
}

PyDoc_STRVAR(serve_again_doc, "serve_again(request)\n\n"
                              "Let `read` give pyfuse3 a request from `current`, which the data threads have not answered.");

static PyObject *serve_again(PyObject *module, PyObject *request)
{
    if (!PyBytes_Check(request) || PyBytes_GET_SIZE(request) < (Py_ssize_t)sizeof *header ||
        PyBytes_GET_SIZE(request) > INPUT_BYTES)
        return PyErr_Format(PyExc_ValueError, "this is no request");
    return PyList_Append(failed, request) < 0 ? NULL : Py_NewRef(Py_None);
}

PyDoc_STRVAR(has_failed_doc, "has_failed_requests()\n\nWhether `read` has requests from `serve_again`.");

static PyObject *has_failed_requests(PyObject *module, PyObject *nothing)
{
    return PyBool_FromLong(PyList_GET_SIZE(failed));
}

PyDoc_STRVAR(offered_doc, "offered()\n\n"
                          "Return `unique` of the request that is being answered at once, as the kernel first sent it.\n"
                          "0 for any other caller.");

static PyObject *offered(PyObject *module, PyObject *nothing)
{
    return PyLong_FromUnsignedLongLong(is_offered ? header->unique & ~RESENT : 0);
}

PyDoc_STRVAR(repeat_doc, "repeat(requests, receiver)\n\n"
                         "Take requests out of this list before reading the device. Call receiver(request) for them, and\n"
                         "for those that the kernel sends again. It returns the request to serve, or (errno, reply).");

static PyObject *repeat(PyObject *module, PyObject *arguments)
{
    PyObject *requests, *given;

    if (!PyArg_ParseTuple(arguments, "O!O", &PyList_Type, &requests, &given))
        return NULL;
    Py_XSETREF(repeated, Py_NewRef(requests));
    Py_XSETREF(on_repeated, Py_NewRef(given));
    Py_RETURN_NONE;
}

PyDoc_STRVAR(flags_of_write_doc, "flags_of_write()\n\n"
                                 "Return the open flags that count for the write that pyfuse3 got last.\n"
                                 "0 if the kernel writes back cached pages (mmap).");

static PyObject *flags_of_write(PyObject *module, PyObject *nothing)
{
    const struct fuse_write_in *write = (void *)(header + 1);

    return PyLong_FromLong(write->write_flags & FUSE_WRITE_CACHE ? 0 : write->flags);
}

PyDoc_STRVAR(data_of_write_doc, "data_of_write()\n\n"
                                "The handler of a long write gets a body without the data. Return a view of these,\n"
                                "which is valid until the handler returns.");

static PyObject *data_of_write(PyObject *module, PyObject *nothing)
{
    char *data = last.target ? PyMemoryView_GET_BUFFER(last.target)->buf : last.input + WRITE_HEAD_BYTES;

    return PyMemoryView_FromMemory(data, is_offered && is_long_write() ? last.size - WRITE_HEAD_BYTES : 0, PyBUF_READ);
}

PyDoc_STRVAR(expect_write_doc, "expect_write(target, uses_thread)\n\n"
                               "Call target() before each read of the device, while long writes come. If it returns a\n"
                               "writable view, their data are read into that. Other requests overwrite it, too. With\n"
                               "`uses_thread` this may happen at any time, until `stop_thread` or the next request.");

static PyObject *expect_write(PyObject *module, PyObject *arguments)
{
    PyObject *target;

    if (!PyArg_ParseTuple(arguments, "Op", &target, &uses_thread))
        return NULL;
    if (!journal_needs_input())
        Py_XSETREF(next_target, Py_NewRef(target));
    Py_RETURN_NONE;
}

PyDoc_STRVAR(stop_thread_doc, "stop_thread()\n\n"
                              "Until the next `read`, no thread uses the device or a target. No request is lost.");

static PyObject *stop_thread(PyObject *module, PyObject *nothing)
{
    receiver_stop();
    Py_RETURN_NONE;
}

PyDoc_STRVAR(times_set_to_now_doc, "times_set_to_now()\n\n"
                                   "Return whether the setattr that pyfuse3 got last sets the access time, and the\n"
                                   "modification time, to the current time.");

static PyObject *times_set_to_now(PyObject *module, PyObject *nothing)
{
    const struct fuse_setattr_in *change = (void *)(header + 1);

    return Py_BuildValue("(OO)", change->valid & FATTR_ATIME_NOW ? Py_True : Py_False,
                         change->valid & FATTR_MTIME_NOW ? Py_True : Py_False);
}

PyDoc_STRVAR(is_queued_doc, "is_queued()\n\nWhether the kernel has a request that Python has not seen yet.");

static PyObject *is_queued(PyObject *module, PyObject *nothing)
{
    struct pollfd polled = {.fd = device, .events = POLLIN};

    return PyBool_FromLong(poll(&polled, 1, 0) > 0 || receiver_has_request()); /* a request moves in this order */
}

PyDoc_STRVAR(descriptor_doc, "descriptor()\n\n"
                             "What gets readable with the next request: the device that `read` got last, or a signal\n"
                             "of the thread. Only `read` changes it; -1 before that.");

static PyObject *get_descriptor(PyObject *module, PyObject *nothing)
{
    return PyLong_FromLong(receiver_signal() < 0 ? device : receiver_signal());
}

PyDoc_STRVAR(attached_doc, "attached()\n\nWhether pyfuse3 has made its session through this library.");

static PyObject *attached(PyObject *module, PyObject *nothing)
{
    return PyBool_FromLong(is_attached);
}

PyDoc_STRVAR(step_aside_doc, "step_aside()\n\nLeave all requests to libfuse from now on.");

static PyObject *step_aside(PyObject *module, PyObject *nothing)
{
    is_passive = 1;
    Py_RETURN_NONE;
}

static PyMethodDef functions[] = {
    {"read", (PyCFunction)(void (*)(void))read_requests, METH_FASTCALL, read_doc},
    {"take", take, METH_VARARGS, take_doc},
    {"answer", answer, METH_VARARGS, answer_doc},
    {"caller", caller, METH_NOARGS, caller_doc},
    {"asker", asker, METH_NOARGS, asker_doc},
    {"current", current, METH_NOARGS, current_doc},
    {"serve_again", serve_again, METH_O, serve_again_doc},
    {"has_failed_requests", has_failed_requests, METH_NOARGS, has_failed_doc},
    {"offered", offered, METH_NOARGS, offered_doc},
    {"repeat", repeat, METH_VARARGS, repeat_doc},
    {"flags_of_write", flags_of_write, METH_NOARGS, flags_of_write_doc},
    {"data_of_write", data_of_write, METH_NOARGS, data_of_write_doc},
    {"expect_write", expect_write, METH_VARARGS, expect_write_doc},
    {"stop_thread", stop_thread, METH_NOARGS, stop_thread_doc},
    {"times_set_to_now", times_set_to_now, METH_NOARGS, times_set_to_now_doc},
    {"is_queued", is_queued, METH_NOARGS, is_queued_doc},
    {"descriptor", get_descriptor, METH_NOARGS, descriptor_doc},
    {"attached", attached, METH_NOARGS, attached_doc},
    {"step_aside", step_aside, METH_NOARGS, step_aside_doc},
    {NULL, NULL, 0, NULL},
};

static struct PyModuleDef definition = {
    PyModuleDef_HEAD_INIT, "requests", "Requests of the kernel, read in front of libfuse.", -1, functions,
};

PyMODINIT_FUNC PyInit_requests(void)
{
    PyObject *module = PyModule_Create(&definition);

    if (module && (!(failed = PyList_New(0)) || add_reply_functions(module) < 0 || add_journal_functions(module) < 0))
        Py_CLEAR(module);
    return module;
}
