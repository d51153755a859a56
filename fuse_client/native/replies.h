/* Functions of replies.c for the module in requests.c. */
#define PY_SSIZE_T_CLEAN
#include <Python.h>

/* Add the functions that pack replies. Returns -1 with an exception if that fails. */
__attribute__((visibility("hidden"))) int add_reply_functions(PyObject *module);
