/* Encrypts and decrypts the records of a TLS connection, after Python's ssl has done the handshake.
 *
 * Python's ssl needs a system call for each record of 16 KiB that it sends, and two for each that it receives,
 * and takes the GIL after each received one. Here one system call moves many records, and a long transfer never
 * needs the GIL. All cryptography and all protocol rules stay OpenSSL's: this file only moves bytes.
 *
 * It calls the very library that Python's ssl has loaded, so it needs no OpenSSL headers to build.
 * ssl_records.py has the same interface in Python, and explains the contract.
 */

#define PY_SSIZE_T_CLEAN
#include <Python.h>

#include <dlfcn.h>
#include <errno.h>
#include <pthread.h>
#include <sys/socket.h>

#include "../native/transport.h"

#define RECORD_BYTES (16 * 1024)
#define PIECE_BYTES (16 * RECORD_BYTES) /* for one send(2); it stays in the processor's cache */
#define READ_AHEAD_BYTES (6 * RECORD_BYTES) /* OpenSSL allocates it for each use: below malloc's limit for mmap */
#define WITH_GIL_MAX_BYTES (2 * RECORD_BYTES) /* to get the GIL back may take longer than such a call */
#define BUFFERS_MAX 256
#define MESSAGES_MAX 64 /* key updates and session tickets, in one receive */

/* --- OpenSSL 3 ------------------------------------------------------------------------------------------- */

enum { ERROR_WANT_READ = 2, ERROR_SYSCALL = 5, ERROR_ZERO_RETURN = 6 };
enum { EX_INDEX_SSL = 0, CTRL_FLUSH = 11, TYPE_SOURCE_SINK = 0x400 };
enum { CALLBACK_EXIT = 2, RECEIVED_SHUTDOWN = 2 };
enum { REASON_MASK = 0x7fffff, REASON_UNEXPECTED_EOF = 294 };

typedef void ex_data_callback(void *, void *, void *, int, long, void *);

#define FUNCTIONS(X)                                                                                         \
    X(unsigned long, OpenSSL_version_num, (void))                                                            \
    X(int, CRYPTO_get_ex_new_index, (int, long, void *, ex_data_callback *, void *, ex_data_callback *))     \
    X(void, ERR_clear_error, (void))                                                                         \
    X(unsigned long, ERR_peek_last_error, (void))                                                            \
    X(const char *, ERR_reason_error_string, (unsigned long))                                                \
    X(void *, BIO_meth_new, (int, const char *))                                                             \
    X(int, BIO_meth_set_write, (void *, int (*)(void *, const char *, int)))                                 \
    X(int, BIO_meth_set_ctrl, (void *, long (*)(void *, int, long, void *)))                                 \
    X(void *, BIO_new, (void *))                                                                             \
    X(void, BIO_set_init, (void *, int))                                                                     \
    X(void, BIO_set_data, (void *, void *))                                                                  \
    X(void *, BIO_get_data, (void *))                                                                        \
    X(int, SSL_get_fd, (void *))                                                                             \
    X(int, SSL_is_init_finished, (void *))                                                                   \
    X(void, SSL_set0_wbio, (void *, void *))                                                                 \
    X(void, SSL_set_read_ahead, (void *, int))                                                               \
    X(void, SSL_set_default_read_buffer_len, (void *, size_t))                                               \
    X(int, SSL_read_ex, (void *, void *, size_t, size_t *))                                                  \
    X(int, SSL_write_ex, (void *, const void *, size_t, size_t *))                                           \
    X(int, SSL_has_pending, (void *))                                                                        \
    X(void, SSL_set_info_callback, (void *, void (*)(void *, int, int)))                                     \
    X(void, SSL_set_shutdown, (void *, int))                                                                 \
    X(int, SSL_get_error, (void *, int))

#define DECLARE(result, name, parameters) result(*name) parameters;
static struct {
    FUNCTIONS(DECLARE)
} openssl;

/* Python does not tell the address of a connection's SSL object. OpenSSL does, when it makes one. */
static _Thread_local void *last_made;

static void note_made(void *ssl, void *value, void *data, int index, long number, void *argument)
{
    last_made = ssl;
}

static void note_freed(void *ssl, void *value, void *data, int index, long number, void *argument)
{
    if (last_made == ssl)
        last_made = NULL;
}

/* --- encrypted bytes on their way to the kernel ---------------------------------------------------------- */

typedef struct {
    char *data;
    size_t start, end, capacity;
} Bytes;

static int append(Bytes *bytes, const char *data, size_t size)
{
    if (bytes->end + size > bytes->capacity) {
        char *grown = realloc(bytes->data, 2 * (bytes->end + size));
        if (grown == NULL)
            return -1;
        bytes->data = grown;
        bytes->capacity = 2 * (bytes->end + size);
    }
    memcpy(bytes->data + bytes->end, data, size);
    bytes->end += size;
    return 0;
}

static void clear(Bytes *bytes)
{
    free(bytes->data);
    *bytes = (Bytes){0};
}

/* Each thread encrypts into one buffer, so an idle connection holds no memory. */
static pthread_key_t scratch_key;

static void free_scratch(void *scratch)
{
    clear(scratch);
    free(scratch);
}

static Bytes *empty_scratch(void)
{
    Bytes *scratch = pthread_getspecific(scratch_key);
    if (scratch == NULL) {
        scratch = calloc(1, sizeof *scratch);
        if (scratch == NULL || pthread_setspecific(scratch_key, scratch) != 0) {
            free(scratch);
            return NULL;
        }
    }
    scratch->start = scratch->end = 0;
    return scratch;
}

/* Returns 0 when the kernel has all bytes, else an errno. */
static int send_bytes(int descriptor, Bytes *bytes)
{
    while (bytes->start < bytes->end) {
        ssize_t sent = send(descriptor, bytes->data + bytes->start, bytes->end - bytes->start, MSG_NOSIGNAL);
        if (sent >= 0)
            bytes->start += sent;
        else if (errno != EINTR)
            return errno;
    }
    return 0;
}

/* --- one connection -------------------------------------------------------------------------------------- */

#define ENDED (-1) /* instead of an errno: the peer has closed the connection */

typedef struct {
    PyObject_HEAD
    PyObject *owner; /* Python's object, which keeps `ssl` alive */
    PyObject *explain; /* makes an OSError of OpenSSL's reason */
    void *ssl, *bio;
    int descriptor; /* -1: not started, or closed */
    int is_busy; /* a call runs without the GIL */
    int owes_byte; /* `unsent` has the byte with which the next send begins */
    int read_failure; /* 0, ENDED, or an errno; all later receives fail alike */
    unsigned long reason; /* OpenSSL's, for EPROTO */
    Bytes unsent;
    struct transport transport;
    Bytes *output; /* where OpenSSL's records go now */
} Records;

static void *output_method;

static int write_output(void *bio, const char *data, int size)
{
    Records *self = openssl.BIO_get_data(bio);
    return self != NULL && append(self->output, data, size) == 0 ? size : -1;
}

static long control_output(void *bio, int command, long number, void *argument)
{
    return command == CTRL_FLUSH;
}

/* The errno for a call of OpenSSL that has just failed. Leaves this thread's queue of errors empty. */
static int failure_of(Records *self)
{
    int number = errno, kind = openssl.SSL_get_error(self->ssl, 0);
    if (kind == ERROR_WANT_READ)
        return EAGAIN;
    unsigned long reason = openssl.ERR_peek_last_error();
    if (self->read_failure != EPROTO) /* else this send has only failed because of that */
        self->reason = reason;
    openssl.ERR_clear_error();
    if (kind == ERROR_SYSCALL)
        return number && number != EAGAIN ? number : ENDED;
    /* Frames have lengths, so a cut is noticed without TLS's own notice of the end. */
    return kind == ERROR_ZERO_RETURN || (reason & REASON_MASK) == REASON_UNEXPECTED_EOF ? ENDED : EPROTO;
}

static PyObject *raise_failure(Records *self, int failure)
{
    if (failure != EPROTO) {
        errno = failure == ENDED ? EPIPE : failure;
        return PyErr_SetFromErrno(PyExc_OSError);
    }
    const char *reason = openssl.ERR_reason_error_string(self->reason);
    PyObject *error = PyObject_CallFunction(self->explain, "s", reason ? reason : "an unknown reason");
    if (error != NULL)
        PyErr_SetObject((PyObject *)Py_TYPE(error), error);
    Py_XDECREF(error);
    return NULL;
}

static int check_free(Records *self)
{
    if (self->is_busy)
        PyErr_SetString(PyExc_RuntimeError, "two threads use one TLS connection");
    return self->is_busy ? -1 : 0;
}

static PyThreadState *begin(Records *self, size_t size)
{
    self->is_busy = 1;
    return size > WITH_GIL_MAX_BYTES ? PyEval_SaveThread() : NULL;
}

static void end(Records *self, PyThreadState *state)
{
    if (state != NULL)
        PyEval_RestoreThread(state);
    self->is_busy = 0;
}

/* OpenSSL reads key updates for as long as they come, so a flood of them would block the event loop. */
static _Thread_local int messages_left; /* 0: not counting */

static void count_message(void *ssl, int where, int result)
{
    if (where & CALLBACK_EXIT && messages_left && --messages_left == 0)
        openssl.SSL_set_shutdown(ssl, RECEIVED_SHUTDOWN); /* the connection ends */
}

static size_t receive(Records *self, char *target, size_t wanted)
{
    size_t count = 0, got = 0;
    messages_left = MESSAGES_MAX;
    openssl.ERR_clear_error();
    while (count < wanted) {
        errno = 0;
        if (!openssl.SSL_read_ex(self->ssl, target + count, wanted - count, &got)) {
            int failure = failure_of(self);
            if (failure == EAGAIN)
                break;
            self->read_failure = failure;
            if (failure == EPROTO)
                send_bytes(self->descriptor, &self->unsent); /* OpenSSL's alert */
            if (count) /* the caller waits for the socket before it learns of the failure */
                shutdown(self->descriptor, failure == ENDED ? SHUT_RD : SHUT_RDWR);
            break;
        }
        count += got;
        if (got < RECORD_BYTES && !openssl.SSL_has_pending(self->ssl))
            break; /* the kernel hardly has more */
    }
    messages_left = 0; /* those that a send makes do not count */
    return count;
}

static PyObject *records_recv_into(Records *self, PyObject *argument)
{
    Py_buffer target;
    size_t count = 0;
    if (check_free(self) < 0 || PyObject_GetBuffer(argument, &target, PyBUF_WRITABLE) < 0)
        return NULL;
    if (self->descriptor >= 0 && !self->read_failure) {
        PyThreadState *state = begin(self, target.len);
        count = receive(self, target.buf, target.len);
        end(self, state);
    }
    PyBuffer_Release(&target);
    if (count || self->descriptor < 0 || self->read_failure == ENDED)
        return PyLong_FromSize_t(count);
    return raise_failure(self, self->read_failure ? self->read_failure : EAGAIN);
}

/* The bytes of some buffers that are not encrypted yet. */
typedef struct {
    const struct iovec *next, *end;
    size_t skip; /* of the next one */
} Rest;

static int has_more(Rest *rest)
{
    while (rest->next < rest->end && rest->skip >= rest->next->iov_len) {
        rest->skip -= rest->next->iov_len;
        rest->next++;
    }
    return rest->next < rest->end;
}

/* Take the bytes for one record. Short buffers are copied together into `joined`. */
static const char *take_record(Rest *rest, char *joined, size_t *size)
{
    for (*size = 0; *size < RECORD_BYTES && has_more(rest);) {
        const char *data = (const char *)rest->next->iov_base + rest->skip;
        size_t left = rest->next->iov_len - rest->skip, count = Py_MIN(left, RECORD_BYTES - *size);
        if (count == 1 && left > 1)
            break; /* no piece ends after the first byte of a buffer */
        rest->skip += count;
        if (*size == 0 && (count == RECORD_BYTES || rest->next + 1 == rest->end)) {
            *size = count;
            return data;
        }
        memcpy(joined + *size, data, count);
        *size += count;
    }
    return joined;
}

/* Encrypt the next piece into `output`, and add its length to `taken`. Returns 0 or a failure. */
static int encrypt_piece(Records *self, Rest *rest, size_t *taken)
{
    char joined[RECORD_BYTES];
    size_t size, written;
    for (size_t piece = 0; piece < PIECE_BYTES && has_more(rest); piece += size, *taken += size) {
        const char *data = take_record(rest, joined, &size);
        for (size_t done = 0; done < size; done += written) {
            errno = 0;
            if (!openssl.SSL_write_ex(self->ssl, data + done, size - done, &written)) {
                int failure = failure_of(self);
                return failure == EAGAIN ? EPROTO : failure; /* the handshake is over, so no write waits */
            }
        }
    }
    return 0;
}

/* Returns 0 or a failure. After EAGAIN, `taken` bytes count as sent. */
static int send_buffers(Records *self, Rest *rest, size_t *taken)
{
    int failure = send_bytes(self->descriptor, &self->unsent);
    if (failure)
        return failure;
    clear(&self->unsent);
    *taken = rest->skip = self->owes_byte;
    self->owes_byte = 0;
    openssl.ERR_clear_error();
    while (has_more(rest)) {
        Bytes *scratch = empty_scratch();
        if (scratch == NULL)
            return ENOMEM;
        self->output = scratch;
        failure = encrypt_piece(self, rest, taken);
        self->output = &self->unsent;
        if (!failure)
            failure = send_bytes(self->descriptor, scratch);
        if (failure == EAGAIN) {
            if (append(&self->unsent, scratch->data + scratch->start, scratch->end - scratch->start) < 0)
                return ENOMEM;
            self->owes_byte = 1;
            *taken -= 1;
        }
        if (failure)
            return failure;
    }
    return 0;
}

static PyObject *send_objects(Records *self, PyObject *const *objects, Py_ssize_t count)
{
    Py_buffer buffers[BUFFERS_MAX];
    struct iovec parts[BUFFERS_MAX];
    Py_ssize_t have = 0;
    size_t size = 0, taken = 0;
    int failure = 0;
    count = Py_MIN(count, BUFFERS_MAX);
    for (; have < count && PyObject_GetBuffer(objects[have], &buffers[have], PyBUF_SIMPLE) == 0; have++) {
        parts[have] = (struct iovec){buffers[have].buf, buffers[have].len};
        size += buffers[have].len;
    }
    int is_ready = have == count && check_free(self) == 0;
    if (is_ready && self->descriptor < 0) {
        failure = EBADF;
    } else if (is_ready && size) {
        Rest rest = {parts, parts + count, 0};
        PyThreadState *state = begin(self, size);
        failure = send_buffers(self, &rest, &taken);
        end(self, state);
    }
    while (have > 0)
        PyBuffer_Release(&buffers[--have]);
    if (!is_ready)
        return NULL;
    return !failure || (failure == EAGAIN && taken) ? PyLong_FromSize_t(taken) : raise_failure(self, failure);
}

static PyObject *records_send(Records *self, PyObject *data)
{
    return send_objects(self, &data, 1);
}

static PyObject *records_sendmsg(Records *self, PyObject *argument)
{
    PyObject *buffers = PySequence_Tuple(argument);
    if (buffers == NULL)
        return NULL;
    PyObject *sent = send_objects(self, PySequence_Fast_ITEMS(buffers), PyTuple_GET_SIZE(buffers));
    Py_DECREF(buffers);
    return sent;
}

/* --- for the data threads -------------------------------------------------------------------------------- */

static ssize_t transport_receive(void *connection, void *target, size_t size)
{
    Records *self = connection;
    size_t count = self->read_failure ? 0 : receive(self, target, size);
    return count || self->read_failure == ENDED ? (ssize_t)count : -(self->read_failure ? self->read_failure : EAGAIN);
}

static ssize_t transport_send(void *connection, const struct iovec *parts, int count)
{
    size_t taken = 0;
    int failure = send_buffers(connection, &(Rest){parts, parts + count, 0}, &taken);
    return !failure || (failure == EAGAIN && taken) ? (ssize_t)taken : -(failure == ENDED ? EPIPE : failure);
}

static void release_transport(PyObject *capsule)
{
    Py_DECREF(PyCapsule_GetContext(capsule));
}

static PyObject *records_transport(Records *self, PyObject *unused)
{
    self->transport = (struct transport){transport_receive, transport_send, self};
    PyObject *capsule = PyCapsule_New(&self->transport, TRANSPORT_CAPSULE, release_transport);
    if (capsule != NULL)
        PyCapsule_SetContext(capsule, Py_NewRef(self));
    return capsule;
}

/* --- the type -------------------------------------------------------------------------------------------- */

static PyObject *records_start(Records *self, PyObject *arguments)
{
    int reads_ahead = 1;
    if (!PyArg_ParseTuple(arguments, "|p", &reads_ahead))
        return NULL;
    if (self->bio != NULL || !openssl.SSL_is_init_finished(self->ssl))
        return PyErr_Format(PyExc_RuntimeError, "records start once, after the handshake");
    if ((self->bio = openssl.BIO_new(output_method)) == NULL)
        return PyErr_NoMemory();
    openssl.BIO_set_data(self->bio, self);
    openssl.BIO_set_init(self->bio, 1);
    openssl.SSL_set0_wbio(self->ssl, self->bio);
    openssl.SSL_set_info_callback(self->ssl, count_message);
    if (reads_ahead) {
        openssl.SSL_set_read_ahead(self->ssl, 1);
        openssl.SSL_set_default_read_buffer_len(self->ssl, READ_AHEAD_BYTES);
    }
    self->output = &self->unsent;
    self->descriptor = openssl.SSL_get_fd(self->ssl);
    Py_RETURN_NONE;
}

static PyObject *records_close(Records *self, PyObject *unused)
{
    if (check_free(self) < 0)
        return NULL;
    self->descriptor = -1;
    clear(&self->unsent);
    Py_RETURN_NONE;
}

static void records_dealloc(Records *self)
{
    if (self->bio != NULL)
        openssl.BIO_set_data(self->bio, NULL);
    clear(&self->unsent);
    Py_DECREF(self->owner);
    Py_DECREF(self->explain);
    Py_TYPE(self)->tp_free(self);
}

static PyMethodDef records_methods[] = {
    {"start", (PyCFunction)records_start, METH_VARARGS, "Take the connection over, after its handshake."},
    {"recv_into", (PyCFunction)records_recv_into, METH_O, "As socket.recv_into."},
    {"send", (PyCFunction)records_send, METH_O, "As socket.send."},
    {"sendmsg", (PyCFunction)records_sendmsg, METH_O, "As socket.sendmsg."},
    {"transport", (PyCFunction)records_transport, METH_NOARGS, "For a Link of the data threads."},
    {"close", (PyCFunction)records_close, METH_NOARGS, "Never use the descriptor again."},
    {NULL},
};

static PyTypeObject records_type = {
    PyVarObject_HEAD_INIT(NULL, 0).tp_name = "wormfs.rpc.native_records.Records",
    .tp_basicsize = sizeof(Records),
    .tp_dealloc = (destructor)records_dealloc,
    .tp_flags = Py_TPFLAGS_DEFAULT | Py_TPFLAGS_DISALLOW_INSTANTIATION,
    .tp_methods = records_methods,
};

/* --- the module ------------------------------------------------------------------------------------------ */

static PyObject *of_new_connection(PyObject *module, PyObject *arguments)
{
    PyObject *owner, *explain;
    int descriptor;
    void *ssl = last_made;
    last_made = NULL;
    if (!PyArg_ParseTuple(arguments, "OiO", &owner, &descriptor, &explain))
        return NULL;
    if (owner == Py_None || ssl == NULL || openssl.SSL_get_fd(ssl) != descriptor)
        Py_RETURN_NONE;
    Records *self = (Records *)records_type.tp_alloc(&records_type, 0);
    if (self != NULL) {
        self->owner = Py_NewRef(owner);
        self->explain = Py_NewRef(explain);
        self->ssl = ssl;
        self->descriptor = -1;
    }
    return (PyObject *)self;
}

static int find_openssl(void)
{
    PyObject *module = PyImport_ImportModule("_ssl"), *path = NULL;
    if (module == NULL)
        return -1;
    PyObject *file = PyModule_GetFilenameObject(module);
    Py_DECREF(module);
    if (file == NULL || !PyUnicode_FSConverter(file, &path))
        PyErr_Clear(); /* it is built into the interpreter */
    void *library = dlopen(path ? PyBytes_AS_STRING(path) : NULL, RTLD_NOW | RTLD_NOLOAD);
    Py_XDECREF(file);
    Py_XDECREF(path);
    int has_all = library != NULL;
#define FIND(result, name, parameters) has_all = has_all && (openssl.name = dlsym(library, #name)) != NULL;
    FUNCTIONS(FIND)
    if (has_all && openssl.OpenSSL_version_num() >> 28 == 3)
        return 0;
    PyErr_SetString(PyExc_ImportError, "Python's ssl does not use a shared library of OpenSSL 3");
    return -1;
}

static PyMethodDef module_methods[] = {
    {"of_new_connection", of_new_connection, METH_VARARGS, "See native_records.pyi."},
    {NULL},
};

static struct PyModuleDef definition = {PyModuleDef_HEAD_INIT, "native_records", NULL, -1, module_methods};

PyMODINIT_FUNC PyInit_native_records(void)
{
    if (find_openssl() < 0 || PyType_Ready(&records_type) < 0)
        return NULL;
    output_method = openssl.BIO_meth_new(TYPE_SOURCE_SINK, "wormfs records");
    if (output_method == NULL || pthread_key_create(&scratch_key, free_scratch) != 0 ||
        openssl.CRYPTO_get_ex_new_index(EX_INDEX_SSL, 0, NULL, note_made, NULL, note_freed) < 0)
        return PyErr_NoMemory();
    openssl.BIO_meth_set_write(output_method, write_output);
    openssl.BIO_meth_set_ctrl(output_method, control_output);
    return PyModule_Create(&definition);
}
