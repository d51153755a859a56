/* Functions of journal.c for the module in requests.c. */
#include "replies.h"

#include <linux/fuse.h>

#define WRITE_MAX (1 << 20) /* the largest that libfuse 3.14 asks for; `init` holds later ones to it */
#define INPUT_BYTES (WRITE_MAX + 4096)

#pragma GCC visibility push(hidden)

/* Add the journal's functions. Returns -1 with an exception if that fails. */
int add_journal_functions(PyObject *module);

/* The journal's buffer of INPUT_BYTES for the request that was read last; NULL without a journal. */
char *journal_input(void);

/* Keep the kernel's INIT request, which it sends only once. */
void journal_keep_init(const struct fuse_in_header *request);

/* Whether the next process needs all of the last request in `journal_input`, because the kernel cannot send it again. */
int journal_needs_input(void);

/* Keep a request that is answered later, unless the kernel can send it again. */
void journal_keep_request(int device, const struct fuse_in_header *request);

#pragma GCC visibility pop
