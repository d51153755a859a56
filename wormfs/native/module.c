/* The module wormfs.native.library, and its functions. */
#include "python.h"

#include <sys/mman.h>

#include "libraries.h"

#define WITH_GIL_MAX_BYTES (128 << 10) /* to get the global lock back may take longer than to hash so much */

PyObject *raise_errno(int error)
{
    errno = error;
    return PyErr_SetFromErrno(PyExc_OSError);
}

static PyObject *py_start(PyObject *module, PyObject *arguments)
{
    int limit;

    if (!PyArg_ParseTuple(arguments, "i", &limit))
        return NULL;
    pool_lock();
    int error = limit < 1 ? EINVAL : pool_start(limit);
    pool_unlock();
    return error ? raise_errno(error) : Py_NewRef(Py_None);
}

/* A long buffer begins at a huge page: the kernel looks up each page of it for each request that it copies. */
static PyObject *py_new_buffer(PyObject *module, PyObject *argument)
{
    Py_ssize_t size = PyLong_AsSsize_t(argument);

    if (size < HUGE_PAGE_BYTES || size > PY_SSIZE_T_MAX - HUGE_PAGE_BYTES)
        return PyErr_Occurred() ? NULL : PyByteArray_FromStringAndSize(NULL, size);
    PyObject *made = PyByteArray_FromStringAndSize(NULL, size + HUGE_PAGE_BYTES - 1);
    if (!made)
        return NULL;
    char *start = PyByteArray_AS_STRING(made);
    Py_ssize_t before = -(uintptr_t)start % HUGE_PAGE_BYTES;

    madvise(start + before, size - size % HUGE_PAGE_BYTES, MADV_HUGEPAGE);
    /* A bytearray that loses under half of its length stays in place. */
    if (PyByteArray_Resize(made, before + size) < 0 || PySequence_DelSlice(made, 0, before) < 0)
        Py_CLEAR(made);
    return made;
}

static PyObject *py_pack_get_frame(PyObject *module, PyObject *arguments)
{
    struct frame_header header = {.kind = KIND_REQUEST};
    struct get_request get;
    unsigned long long request_id, file, stripe_id;
    Py_ssize_t size;

    if (!PyArg_ParseTuple(arguments, "IKIIKKIIIy#", &header.method, &request_id, &header.timeout_ms, &get.disk, &file,
                          &stripe_id, &get.key.index, &get.offset_bytes, &get.length_bytes, &get.capability.bytes, &size))
        return NULL;
    header.request_id = request_id;
    get.key.file = file;
    get.key.stripe_id = stripe_id;
    get.capability.size = size;
    PyBytesWriter *frame = PyBytesWriter_Create(FRAME_HEADER_BYTES + GET_REQUEST_OVERHEAD_BYTES + size);
    if (!frame)
        return NULL;
    uint8_t *bytes = PyBytesWriter_GetData(frame);

    header.message_bytes = pack_get_request(&get, bytes + FRAME_HEADER_BYTES);
    pack_frame_header(&header, bytes);
    return PyBytesWriter_FinishWithSize(frame, FRAME_HEADER_BYTES + header.message_bytes);
}

static PyObject *py_block_checksums(PyObject *module, PyObject *argument)
{
    Py_buffer data;

    if (PyObject_GetBuffer(argument, &data, PyBUF_SIMPLE) < 0)
        return NULL;
    PyObject *checksums = PyBytes_FromStringAndSize(NULL, checksums_bytes(data.len));
    if (checksums) {
        PyThreadState *state = data.len > WITH_GIL_MAX_BYTES ? PyEval_SaveThread() : NULL;

        block_checksums(data.buf, data.len, (uint8_t *)PyBytes_AS_STRING(checksums));
        if (state)
            PyEval_RestoreThread(state);
    }
    PyBuffer_Release(&data);
    return checksums;
}

static PyObject *crypt_with(PyObject *arguments, const char *format, bool encrypts)
{
    unsigned long long number;
    Py_buffer plain, encrypted;
    Py_ssize_t key_bytes;
    const uint8_t *key;
    PyObject *is_done = NULL;

    if (!PyArg_ParseTuple(arguments, format, &key, &key_bytes, &number, &plain, &encrypted))
        return NULL;
    if (key_bytes != CIPHER_KEY_BYTES || (size_t)encrypted.len != encrypted_bytes(plain.len)) {
        PyErr_SetString(PyExc_ValueError, "the key or the blocks have a wrong length");
    } else {
        PyThreadState *state = plain.len > WITH_GIL_MAX_BYTES ? PyEval_SaveThread() : NULL;
        bool result = crypt_blocks(key, number, encrypts, plain.buf, encrypted.buf, plain.len);

        if (state)
            PyEval_RestoreThread(state);
        is_done = PyBool_FromLong(result);
    }
    PyBuffer_Release(&plain);
    PyBuffer_Release(&encrypted);
    return is_done;
}

static PyObject *py_encrypt_blocks(PyObject *module, PyObject *arguments)
{
    return crypt_with(arguments, "y#Ky*w*", true);
}

static PyObject *py_decrypt_blocks(PyObject *module, PyObject *arguments)
{
    return crypt_with(arguments, "y#Kw*y*", false);
}

/* The path of an extension module, as bytes. NULL: it is missing, or built into the interpreter. */
static PyObject *file_of(const char *name)
{
    PyObject *module = PyImport_ImportModule(name), *file = module ? PyModule_GetFilenameObject(module) : NULL;
    PyObject *path = file ? PyUnicode_EncodeFSDefault(file) : NULL;

    PyErr_Clear();
    Py_XDECREF(module);
    Py_XDECREF(file);
    return path;
}

static bool has_libraries(void)
{
    PyObject *files[] = {file_of("xxhash._xxhash"), file_of("zlib"), file_of("_ssl")};
    const char *paths[3];

    for (int at = 0; at < 3; at++)
        paths[at] = files[at] ? PyBytes_AS_STRING(files[at]) : NULL;
    const char *missing = find_libraries(paths[0], paths[1], paths[2]);
    for (int at = 0; at < 3; at++)
        Py_XDECREF(files[at]);
    if (missing)
        PyErr_Format(PyExc_ImportError, "the data threads need a shared library of %s", missing);
    return !missing;
}

static struct PyModuleDef definition = {
    PyModuleDef_HEAD_INIT, "library", NULL, -1,
    (PyMethodDef[]){
        {"start", py_start, METH_VARARGS},
        {"new_buffer", py_new_buffer, METH_O},
        {"pack_get_frame", py_pack_get_frame, METH_VARARGS},
        {"block_checksums", py_block_checksums, METH_O},
        {"encrypt_blocks", py_encrypt_blocks, METH_VARARGS},
        {"decrypt_blocks", py_decrypt_blocks, METH_VARARGS},
        {NULL},
    },
};

PyMODINIT_FUNC PyInit_library(void)
{
    PyObject *module = has_libraries() && !PyType_Ready(&memory_type) ? PyModule_Create(&definition) : NULL;

    if (module && (PyModule_AddType(module, &link_type) || PyModule_AddType(module, &server_type) ||
                   PyModule_AddType(module, &plans_type) || PyModule_AddType(module, &writer_type) ||
                   PyModule_AddType(module, &batch_type) || PyModule_AddIntMacro(module, HEADROOM_BYTES)))
        Py_CLEAR(module);
    return module;
}
