/* Packs attributes and listings into the structs of linux/fuse.h. In Python this is most of `ls -l`. */
#include "replies.h"

#include <linux/fuse.h>
#include <stddef.h>
#include <string.h>
#include <sys/stat.h>

#define S_NS 1000000000LL
#define EXACT_S 9000000000LL  /* as in wormfs/core/times.py */
#define IO_SIZE_BYTES 1048576 /* as in fuse_client/attributes.py */

enum { INODE, SIZE, ALLOCATED, ATIME, MTIME, CTIME, MODE, NLINK, UID, GID, RDEV, NUMBERS, ATTRIBUTES = NUMBERS, CACHE_S, FIELDS };
static const char *const field_names[FIELDS] = {
    "inode", "size_bytes", "allocated_bytes", "atime_ns", "mtime_ns",   "ctime_ns", "mode",
    "nlink", "uid",        "gid",             "rdev",     "attributes", "cache_s",
};
static PyObject *fields[FIELDS];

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

/* Read the numbers of `attributes`. For inodes in the dict `noted`, atime_of(attributes) is the access time. */
static int read_numbers(PyObject *attributes, PyObject *noted, PyObject *atime_of, long long *numbers)
{
    int field, is_noted = 0;

    for (field = 0; field < NUMBERS; field++) {
        PyObject *value = field == ATIME && is_noted ? PyObject_CallOneArg(atime_of, attributes)
                                                     : PyObject_GetAttr(attributes, fields[field]);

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

/* Fill `out` from an Entry that is `age_s` old. `times`: `noted` and `atime_of`. */
static int fill_entry(struct fuse_entry_out *out, PyObject *entry, double age_s, PyObject *const *times)
{
    long long numbers[NUMBERS];
    PyObject *attributes = PyObject_GetAttr(entry, fields[ATTRIBUTES]);
    PyObject *cache_s = attributes ? PyObject_GetAttr(entry, fields[CACHE_S]) : NULL;
    double left_s = cache_s ? PyFloat_AsDouble(cache_s) - age_s : 0;
    int failed = PyErr_Occurred() || read_numbers(attributes, times[0], times[1], numbers) < 0;

    Py_XDECREF(attributes);
    Py_XDECREF(cache_s);
    if (failed)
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
    out->attr.blksize = IO_SIZE_BYTES;
    return 0;
}

PyDoc_STRVAR(pack_entry_doc, "pack_entry(noted, atime_of, entry)\n\n"
                             "Pack an Entry as struct fuse_entry_out. For inodes in `noted`, atime_of(attributes)\n"
                             "returns the access time.");

static PyObject *pack_entry(PyObject *module, PyObject *const *arguments, Py_ssize_t count)
{
    struct fuse_entry_out out;

    if (count != 3)
        return PyErr_Format(PyExc_TypeError, "pack_entry needs three arguments");
    if (fill_entry(&out, arguments[2], 0, arguments) < 0)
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
    if (fill_entry(&entry, arguments[2], 0, arguments) < 0)
        return NULL;
    out.attr_valid = entry.attr_valid;
    out.attr_valid_nsec = entry.attr_valid_nsec;
    out.attr = entry.attr;
    return PyBytes_FromStringAndSize((char *)&out, sizeof out);
}

PyDoc_STRVAR(pack_listing_doc, "pack_listing(noted, atime_of, page, position, offset, size_bytes, age_s)\n\n"
                               "Pack the (name, Entry) pairs of a list from `position` on as struct fuse_direntplus, as\n"
                               "many as fit. Returns the bytes and the number of pairs. `offset`: where the listing\n"
                               "continues after the first pair. `age_s`: how old the page is.");

static PyObject *pack_listing(PyObject *module, PyObject *arguments)
{
    PyObject *times[2], *page, *name, *entry, *result = NULL;
    Py_ssize_t position, offset, size, used = 0, count = 0;
    double age_s;
    char *buffer;

    if (!PyArg_ParseTuple(arguments, "OOO!nnnd", &times[0], &times[1], &PyList_Type, &page, &position, &offset,
                          &size, &age_s))
        return NULL;
    if (position < 0 || size < 0)
        return PyErr_Format(PyExc_ValueError, "a negative position or size");
    if (!(buffer = PyMem_Malloc(size)))
        return PyErr_NoMemory();
    for (; position + count < PyList_GET_SIZE(page); count++) {
        struct fuse_direntplus *out = (void *)(buffer + used);
        Py_ssize_t length;

        if (!PyArg_ParseTuple(PyList_GET_ITEM(page, position + count), "SO", &name, &entry))
            goto end;
        length = FUSE_DIRENT_ALIGN(FUSE_NAME_OFFSET_DIRENTPLUS + PyBytes_GET_SIZE(name));
        if (length > size - used)
            break;
        memset(out, 0, length);
        if (fill_entry(&out->entry_out, entry, age_s, times) < 0)
            goto end;
        out->dirent.ino = out->entry_out.nodeid;
        out->dirent.off = offset + count;
        out->dirent.namelen = PyBytes_GET_SIZE(name);
        out->dirent.type = (out->entry_out.attr.mode & S_IFMT) >> 12;
        memcpy(out->dirent.name, PyBytes_AS_STRING(name), out->dirent.namelen);
        used += length;
    }
    result = Py_BuildValue("(y#n)", buffer, used, count);
end:
    PyMem_Free(buffer);
    return result;
}

static PyMethodDef functions[] = {
    {"pack_entry", (PyCFunction)(void (*)(void))pack_entry, METH_FASTCALL, pack_entry_doc},
    {"pack_attributes", (PyCFunction)(void (*)(void))pack_attributes, METH_FASTCALL, pack_attributes_doc},
    {"pack_listing", pack_listing, METH_VARARGS, pack_listing_doc},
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
