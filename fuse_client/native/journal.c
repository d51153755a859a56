/* The mount's journal: records in shared memory that outlive the process (docs/design/mount.md).
 *
 * Only one process uses the journal at a time, and it may be killed between any two instructions. So a record
 * appears and disappears by one store, that of its `kind`. Free lists are private: each process makes them anew.
 * Processes of different releases share this layout. Never change it without a new FORMAT in supervised.py.
 */
#include "journal.h"

#include <errno.h>
#include <stdatomic.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>

#define DONE_MAX 4096 /* more than the requests that can be under way */
#define CLASSES 22
#define RECORDS_END (1 << 30) /* as JOURNAL_BYTES in supervised.py; kept_settings.py uses the rest of the file */
#define CAPACITY(class) ((size_t)64 << (class))
#define IDLE_MAX_BYTES (32 << 20) /* the memory of further free records goes back to the kernel */
#define HAS_RESEND (1 << 7)       /* FUSE_HAS_RESEND, in `flags2` */
#define IN_ORDER() atomic_signal_fence(memory_order_seq_cst)

enum { FREE, INIT, REQUEST }; /* as Kind in wormfs/client/journal/records.py */

struct record {
    uint16_t kind, class;
    uint32_t size;
    uint64_t sequence, key, value, request;
    int64_t time_ns;
    uint64_t next;       /* in a free list, or in the list of requests */
    uint64_t idle_bytes; /* of a free record: what it adds to the total */
    char data[];
};

static struct {
    uint64_t format, generation, end, sequence, has_overflowed, copies_requests, done_count;
    uint64_t done[DONE_MAX]; /* the last requests whose changes were performed */
    char input[INPUT_BYTES] __attribute__((aligned(4096)));
} *journal;

static uint64_t journal_bytes, idle_bytes, free_slots[CLASSES], requests;

/* A slot is the offset of a record. */
static struct record *at(uint64_t slot)
{
    return (void *)((char *)journal + slot);
}

static uint64_t after(uint64_t slot)
{
    return slot + sizeof(struct record) + CAPACITY(at(slot)->class);
}

/* Returns the slot; 0 if the journal is full. No other process can take over from then on. */
static uint64_t put(const struct record *fields, const void *data, size_t size)
{
    int class = size <= CAPACITY(0) ? 0 : 58 - __builtin_clzll(size - 1), kind = fields->kind;
    uint64_t slot = class < CLASSES ? free_slots[class] : 0;

    if (slot) {
        free_slots[class] = at(slot)->next;
        idle_bytes -= at(slot)->idle_bytes;
    } else if (class < CLASSES && journal->end + sizeof *fields + CAPACITY(class) <= journal_bytes) {
        slot = journal->end;
        at(slot)->class = class;
        IN_ORDER();
        journal->end = after(slot);
    } else {
        journal->has_overflowed = 1;
        return 0;
    }
    at(slot)->size = size;
    at(slot)->sequence = ++journal->sequence;
    at(slot)->key = fields->key;
    at(slot)->value = fields->value;
    at(slot)->request = fields->request;
    at(slot)->time_ns = fields->time_ns;
    memcpy(at(slot)->data, data, size);
    IN_ORDER();
    at(slot)->kind = kind;
    return slot;
}

static void add_free(uint64_t slot)
{
    idle_bytes += at(slot)->idle_bytes;
    at(slot)->next = free_slots[at(slot)->class];
    free_slots[at(slot)->class] = slot;
}

static void release(uint64_t slot)
{
    IN_ORDER();
    at(slot)->kind = FREE;
    IN_ORDER();
    at(slot)->idle_bytes = CAPACITY(at(slot)->class);
    if (idle_bytes > IDLE_MAX_BYTES) {
        uint64_t page = getpagesize(), start = (slot + sizeof(struct record) + page - 1) & -page;
        uint64_t end = after(slot) & -page;

        if (start < end && madvise(at(start), end - start, MADV_REMOVE) == 0)
            at(slot)->idle_bytes = 0;
    }
    add_free(slot);
}

static void note_done(uint64_t request)
{
    if (request) {
        journal->done[journal->done_count % DONE_MAX] = request;
        IN_ORDER();
        journal->done_count++;
    }
}

/* --- the kernel's requests ------------------------------------------------------------------------- */

char *journal_input(void)
{
    return journal ? journal->input : NULL;
}

int journal_needs_input(void)
{
    return journal && journal->copies_requests;
}

void journal_keep_init(const struct fuse_in_header *request)
{
    const uint32_t *flags2 = (const uint32_t *)(request + 1) + 4; /* older headers lack the field */

    if (!journal || journal->generation > 1)
        return;
    if (request->len <= (const char *)flags2 - (const char *)request || !(*flags2 & HAS_RESEND))
        journal->copies_requests = 1;
    put(&(struct record){.kind = INIT}, request, request->len);
}

static void copy_request(const struct fuse_in_header *request)
{
    uint64_t slot;

    if (request->opcode == FUSE_FORGET || request->opcode == FUSE_BATCH_FORGET || request->opcode == FUSE_INTERRUPT)
        return;
    if ((slot = put(&(struct record){.kind = REQUEST, .key = request->unique}, request, request->len))) {
        at(slot)->next = requests;
        requests = slot;
    }
}

/* Drop the copies of answered requests. Returns how many are left.
 *
 * The kernel accepts a reply to a request's interrupt as long as the request has no reply (fuse_dev_do_write).
 * With the error EAGAIN it also repeats the interrupt, if there was one. */
static size_t drop_answered(int device, int error)
{
    uint64_t *link = &requests, slot;
    size_t count = 0;

    while ((slot = *link)) {
        struct fuse_out_header probe = {sizeof probe, -error, at(slot)->key | 1};

        if (write(device, &probe, sizeof probe) < 0 && errno != EINVAL) {
            *link = at(slot)->next;
            release(slot);
        } else {
            link = &at(slot)->next;
            count++;
        }
    }
    return count;
}

void journal_keep_request(int device, const struct fuse_in_header *request)
{
    static size_t until_check;

    if (!journal || !journal->copies_requests)
        return;
    if (!until_check--)
        until_check = drop_answered(device, 0);
    copy_request(request);
}

/* --- for Python: wormfs/client/journal/records.py describes `keep`, `drop` and `note_done` ---------- */

static int is_closed(void)
{
    if (!journal)
        PyErr_SetString(PyExc_RuntimeError, "the journal is not open");
    return !journal;
}

static PyObject *list_records(void)
{
    PyObject *found = PyList_New(0);
    uint64_t slot;

    for (slot = sizeof *journal; found && slot < journal->end; slot = after(slot)) {
        const struct record *each = at(slot);
        PyObject *row;

        if (each->kind == FREE)
            continue;
        row = Py_BuildValue("(KKiKKKy#L)", (unsigned long long)each->sequence, (unsigned long long)slot, each->kind,
                            (unsigned long long)each->key, (unsigned long long)each->value,
                            (unsigned long long)each->request, each->data, (Py_ssize_t)each->size,
                            (long long)each->time_ns);
        if (!row || PyList_Append(found, row) < 0)
            Py_CLEAR(found);
        Py_XDECREF(row);
    }
    return found;
}

PyDoc_STRVAR(open_doc, "open_journal(descriptor, device, copies_requests)\n\n"
                       "Use the journal in this file, whose last user has ended. `device`: the FUSE device, or -1 for a\n"
                       "new journal. Returns the number of earlier users, their records, the requests that are done (8\n"
                       "bytes each), and whether the journal has the unanswered requests.");

static PyObject *open_journal(PyObject *module, PyObject *arguments)
{
    int descriptor, device, copies;
    struct fuse_in_header *last;
    struct stat status;
    uint64_t slot;
    void *mapped;

    if (!PyArg_ParseTuple(arguments, "iip", &descriptor, &device, &copies))
        return NULL;
    if (journal || fstat(descriptor, &status) < 0 || status.st_size < (off_t)sizeof *journal)
        return PyErr_Format(PyExc_ValueError, "a journal is open already, or the file is too short");
    mapped = mmap(NULL, status.st_size, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_NORESERVE, descriptor, 0);
    if (mapped == MAP_FAILED)
        return PyErr_SetFromErrno(PyExc_OSError);
    madvise(mapped, status.st_size, MADV_DONTDUMP);
    journal = mapped;
    journal_bytes = status.st_size < RECORDS_END ? status.st_size : RECORDS_END;
    if (journal->end > journal_bytes) /* release 0.5.0 uses the whole file */
        journal->has_overflowed = 1;
    if (!journal->end) {
        journal->end = sizeof *journal;
        journal->copies_requests = copies;
    }
    for (slot = sizeof *journal; slot < journal->end; slot = after(slot))
        if (at(slot)->kind == FREE)
            add_free(slot);
        else if (at(slot)->kind == REQUEST) {
            at(slot)->next = requests;
            requests = slot;
        }
    last = (void *)journal->input;
    if (journal->copies_requests && last->len >= sizeof *last && last->len <= INPUT_BYTES)
        copy_request(last);
    drop_answered(device, EAGAIN);
    /* The kernel fails a request if it must fault a page of the buffer in, and the reader was just killed. */
    memset(journal->input, 0, INPUT_BYTES);
    return Py_BuildValue("(KNy#O)", (unsigned long long)journal->generation++, list_records(), (char *)journal->done,
                         (Py_ssize_t)sizeof journal->done, journal->copies_requests ? Py_True : Py_False);
}

static PyObject *keep(PyObject *module, PyObject *const *arguments, Py_ssize_t count)
{
    struct record fields = {0};
    Py_buffer data;
    uint64_t slot;

    if (count != 5 && count != 6)
        return PyErr_Format(PyExc_TypeError, "keep needs five or six arguments");
    fields.kind = PyLong_AsLong(arguments[0]);
    fields.key = PyLong_AsUnsignedLongLongMask(arguments[1]);
    fields.value = PyLong_AsUnsignedLongLongMask(arguments[2]);
    fields.request = PyLong_AsUnsignedLongLongMask(arguments[3]);
    if (count == 6)
        fields.time_ns = PyLong_AsUnsignedLongLongMask(arguments[5]);
    if (PyErr_Occurred() || is_closed() || PyObject_GetBuffer(arguments[4], &data, PyBUF_SIMPLE) < 0)
        return NULL;
    slot = put(&fields, data.buf, data.len);
    PyBuffer_Release(&data);
    return PyLong_FromUnsignedLongLong(slot);
}

static PyObject *drop(PyObject *module, PyObject *const *slots, Py_ssize_t count)
{
    Py_ssize_t i;

    for (i = 0; i < count; i++) {
        uint64_t slot = PyLong_AsUnsignedLongLongMask(slots[i]);

        if (PyErr_Occurred() || is_closed())
            return NULL;
        if (!slot)
            continue;
        if (slot < sizeof *journal || slot >= journal->end || at(slot)->kind == FREE)
            return PyErr_Format(PyExc_ValueError, "the journal has no record %R", slots[i]);
        release(slot);
    }
    Py_RETURN_NONE;
}

static PyObject *done(PyObject *module, PyObject *given)
{
    uint64_t request = PyLong_AsUnsignedLongLongMask(given);

    if (PyErr_Occurred() || is_closed())
        return NULL;
    note_done(request);
    Py_RETURN_NONE;
}

static PyObject *has_overflowed(PyObject *module, PyObject *nothing)
{
    return PyBool_FromLong(journal && journal->has_overflowed);
}

static PyMethodDef functions[] = {
    {"open_journal", open_journal, METH_VARARGS, open_doc},
    {"keep", (PyCFunction)(void (*)(void))keep, METH_FASTCALL, NULL},
    {"drop", (PyCFunction)(void (*)(void))drop, METH_FASTCALL, NULL},
    {"note_done", done, METH_O, NULL},
    {"has_overflowed", has_overflowed, METH_NOARGS, PyDoc_STR("Whether the journal ever had no space for a record.")},
    {NULL, NULL, 0, NULL},
};

int add_journal_functions(PyObject *module)
{
    return PyModule_AddFunctions(module, functions);
}
