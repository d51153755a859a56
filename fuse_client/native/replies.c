/* Packs attributes and listings into the structs of linux/fuse.h. In Python this is most of `ls -l`. */
#include "replies.h"

#include <linux/fuse.h>
#include <stddef.h>
#include <string.h>
#include <sys/stat.h>

#define S_NS 1000000000LL
#define AHEAD 4 /* entries */
#define EXACT_S 9000000000LL  /* as in wormfs/core/times.py */
#define IO_SIZE_BYTES(mode) (S_ISDIR(mode) ? 1 << 17 : 1 << 20) /* as in fuse_client/attributes.py */

enum { INODE, SIZE, ALLOCATED, ATIME, MTIME, CTIME, MODE, NLINK, UID, GID, RDEV, NUMBERS, ATTRIBUTES = NUMBERS, CACHE_S, FIELDS };
static const char *const field_names[FIELDS] = {
    "inode", "size_bytes", "allocated_bytes", "atime_ns", "mtime_ns",   "ctime_ns", "mode",
    "nlink", "uid",        "gid",             "rdev",     "attributes", "cache_s",
};
static PyObject *fields[FIELDS];
static PyTypeObject *row_type;
static Py_ssize_t row_places[NUMBERS];

static void unpack_time(long long packed, uint64_t *seconds, uint32_t *nanoseconds)
{
    long long rest = (packed % S_NS + S_NS) % S_NS;

    *nanoseconds = 0;
    if (packed >= EXACT_S * S_NS)
        *seconds = packed - EXACT_S * S_NS + EXACT_S;
    else if (packed < -EXACT_S * S_NS)
        *seconds = packed + EXACT_S * S_NS - EXACT_S;
    else {
        *seconds = (packed - rest) / S_NS;
        *nanoseconds = rest;
    }
}

/* Return a new reference to a number of Attributes, or of an inode's row, which is a named tuple. */
static PyObject *get_field(PyObject *attributes, int field)
{
    if (Py_TYPE(attributes) == row_type)
        return Py_NewRef(PyTuple_GET_ITEM(attributes, row_places[field]));
    return PyObject_GetAttr(attributes, fields[field]);
}

/* Read the numbers of `attributes`. For inodes in the dict `noted`, atime_of(attributes) is the access time. */
static int read_numbers(PyObject *attributes, PyObject *noted, PyObject *atime_of, long long *numbers)
{
    int field, is_noted = 0;

    for (field = 0; field < NUMBERS; field++) {
        PyObject *value =
            field == ATIME && is_noted ? PyObject_CallOneArg(atime_of, attributes) : get_field(attributes, field);

        if (!value)
            return -1;
        if (field == INODE)
            is_noted = PySequence_Contains(noted, value);
        numbers[field] = PyLong_AsLongLong(value);
        Py_DECREF(value);
        if (is_noted < 0 || (numbers[field] == -1 && PyErr_Occurred()))
            return -1;
    }
    return 0;
}

/* Fill `out` with attributes that were valid for `cache_s`, `age_s` ago. `times`: `noted` and `atime_of`. */
static int fill_attributes(struct fuse_entry_out *out, PyObject *attributes, PyObject *cache_s, double age_s,
                           PyObject *const *times)
{
    long long numbers[NUMBERS];
    double left_s = PyFloat_AsDouble(cache_s) - age_s;

    if (PyErr_Occurred() || read_numbers(attributes, times[0], times[1], numbers) < 0)
        return -1;
    memset(out, 0, sizeof *out);
    if (left_s > 0) {
        out->entry_valid = out->attr_valid = (uint64_t)left_s;
        out->entry_valid_nsec = out->attr_valid_nsec = (left_s - out->entry_valid) * S_NS;
    }
    out->nodeid = out->attr.ino = numbers[INODE];
    out->attr.size = numbers[SIZE];
    out->attr.blocks = (numbers[ALLOCATED] + 511) / 512;
    unpack_time(numbers[ATIME], &out->attr.atime, &out->attr.atimensec);
    unpack_time(numbers[MTIME], &out->attr.mtime, &out->attr.mtimensec);
    unpack_time(numbers[CTIME], &out->attr.ctime, &out->attr.ctimensec);
    out->attr.mode = numbers[MODE];
    out->attr.nlink = numbers[NLINK];
    out->attr.uid = numbers[UID];
    out->attr.gid = numbers[GID];
    out->attr.rdev = numbers[RDEV];
    out->attr.blksize = IO_SIZE_BYTES(numbers[MODE]);
    return 0;
}

static int fill_entry(struct fuse_entry_out *out, PyObject *entry, PyObject *const *times)
{
    PyObject *attributes = PyObject_GetAttr(entry, fields[ATTRIBUTES]);
    PyObject *cache_s = attributes ? PyObject_GetAttr(entry, fields[CACHE_S]) : NULL;
    int result = cache_s ? fill_attributes(out, attributes, cache_s, 0, times) : -1;

    Py_XDECREF(attributes);
    Py_XDECREF(cache_s);
    return result;
}

PyDoc_STRVAR(pack_entry_doc, "pack_entry(noted, atime_of, entry)\n\n"
                             "Pack an Entry as struct fuse_entry_out. For inodes in `noted`, atime_of(attributes)\n"
                             "returns the access time.");

static PyObject *pack_entry(PyObject *module, PyObject *const *arguments, Py_ssize_t count)
{
    struct fuse_entry_out out;

    if (count != 3)
        return PyErr_Format(PyExc_TypeError, "pack_entry needs three arguments");
    if (fill_entry(&out, arguments[2], arguments) < 0)
        return NULL;
    return PyBytes_FromStringAndSize((char *)&out, sizeof out);
}

PyDoc_STRVAR(pack_attributes_doc, "pack_attributes(noted, atime_of, entry)\n\nAs pack_entry, for struct fuse_attr_out.");

static PyObject *pack_attributes(PyObject *module, PyObject *const *arguments, Py_ssize_t count)
{
    struct fuse_entry_out entry;
    struct fuse_attr_out out = {0};

    if (count != 3)
        return PyErr_Format(PyExc_TypeError, "pack_attributes needs three arguments");
    if (fill_entry(&entry, arguments[2], arguments) < 0)
        return NULL;
    out.attr_valid = entry.attr_valid;
    out.attr_valid_nsec = entry.attr_valid_nsec;
    out.attr = entry.attr;
    return PyBytes_FromStringAndSize((char *)&out, sizeof out);
}

/* A row and its numbers lie all over the heap. Packing would mostly wait for memory, one number after the other. */
static void prefetch_rows(PyObject *rows, Py_ssize_t at, Py_ssize_t end)
{
    int field;

    if (at + 2 * AHEAD < end)
        for (field = 0; field < 3; field++)
            __builtin_prefetch((char *)PyList_GET_ITEM(rows, at + 2 * AHEAD) + 64 * field);
    if (at + AHEAD < end && Py_TYPE(PyList_GET_ITEM(rows, at + AHEAD)) == row_type)
        for (field = 0; field < NUMBERS; field++)
            __builtin_prefetch(PyTuple_GET_ITEM(PyList_GET_ITEM(rows, at + AHEAD), row_places[field]));
}

PyDoc_STRVAR(pack_listing_doc,
             "pack_listing(noted, atime_of, names, attributes, cache_s, first, end, offset, size_bytes, age_s)\n\n"
             "Pack the entries [first, end) of a DirPage's lists as struct fuse_direntplus, as many as fit. Returns\n"
             "the bytes and the inodes in them. `offset`: where the listing continues after the first entry.\n"
             "`age_s`: how old the page is.");

static PyObject *pack_listing(PyObject *module, PyObject *arguments)
{
    PyObject *times[2], *names, *attributes, *cache_s, *inodes, *result = NULL;
    Py_ssize_t at, end, offset, size, used = 0;
    double age_s;
    char *buffer;

    if (!PyArg_ParseTuple(arguments, "OOO!O!O!nnnnd", &times[0], &times[1], &PyList_Type, &names, &PyList_Type,
                          &attributes, &PyList_Type, &cache_s, &at, &end, &offset, &size, &age_s))
        return NULL;
    if (at < 0 || size < 0 || end > PyList_GET_SIZE(names) || end > PyList_GET_SIZE(attributes) ||
        end > PyList_GET_SIZE(cache_s))
        return PyErr_Format(PyExc_ValueError, "a negative size, or entries that the page does not have");
    if (!(buffer = PyMem_Malloc(size)))
        return PyErr_NoMemory();
    for (inodes = PyList_New(0); inodes && at < end; at++) {
        struct fuse_direntplus *out = (void *)(buffer + used);
        PyObject *inode, *has = PyList_GET_ITEM(attributes, at);
        Py_ssize_t length, name_bytes;
        char *name;
        int failed;

        prefetch_rows(attributes, at, end);
        if (PyBytes_AsStringAndSize(PyList_GET_ITEM(names, at), &name, &name_bytes) < 0)
            goto end;
        length = FUSE_DIRENT_ALIGN(FUSE_NAME_OFFSET_DIRENTPLUS + name_bytes);
        if (length > size - used)
            break;
        memset(out, 0, length);
        if (fill_attributes(&out->entry_out, has, PyList_GET_ITEM(cache_s, at), age_s, times) < 0)
            goto end;
        out->dirent.ino = out->entry_out.nodeid;
        out->dirent.off = offset++;
        out->dirent.namelen = name_bytes;
        out->dirent.type = (out->entry_out.attr.mode & S_IFMT) >> 12;
        memcpy(out->dirent.name, name, name_bytes);
        used += length;
        inode = get_field(has, INODE);
        failed = !inode || PyList_Append(inodes, inode) < 0;
        Py_XDECREF(inode);
        if (failed)
            goto end;
    }
    if (inodes)
        result = Py_BuildValue("(y#O)", buffer, used, inodes);
end:
    Py_XDECREF(inodes);
    PyMem_Free(buffer);
    return result;
}

PyDoc_STRVAR(know_rows_doc, "know_rows(kind)\n\nRead named tuples of this class by the places of their fields: faster.");

static PyObject *know_rows(PyObject *module, PyObject *kind)
{
    PyObject *names;
    int field;

    if (!PyType_Check(kind) || !PyType_IsSubtype((PyTypeObject *)kind, &PyTuple_Type))
        return PyErr_Format(PyExc_TypeError, "know_rows needs a class of named tuples");
    if (!(names = PyObject_GetAttrString(kind, "_fields")))
        return NULL;
    Py_CLEAR(row_type);
    for (field = 0; field < NUMBERS; field++)
        if ((row_places[field] = PySequence_Index(names, fields[field])) < 0)
            break;
    Py_DECREF(names);
    if (field < NUMBERS)
        return NULL;
    row_type = (PyTypeObject *)Py_NewRef(kind);
    Py_RETURN_NONE;
}

static PyMethodDef functions[] = {
    {"pack_entry", (PyCFunction)(void (*)(void))pack_entry, METH_FASTCALL, pack_entry_doc},
    {"pack_attributes", (PyCFunction)(void (*)(void))pack_attributes, METH_FASTCALL, pack_attributes_doc},
    {"pack_listing", pack_listing, METH_VARARGS, pack_listing_doc},
    {"know_rows", know_rows, METH_O, know_rows_doc},
    {NULL, NULL, 0, NULL},
};

int add_reply_functions(PyObject *module)
{
    int field;

    for (field = 0; field < FIELDS; field++)
        if (!(fields[field] = PyUnicode_InternFromString(field_names[field])))
            return -1;
    return PyModule_AddFunctions(module, functions);
}
