/* Functions of receiver.c for the module in requests.c. Its callers have Python's global lock. */
#include "journal.h"

#define WRITE_HEAD_BYTES (Py_ssize_t)(sizeof(struct fuse_in_header) + sizeof(struct fuse_write_in))

/* One request, and where it goes. */
struct reception {
    char *input;      /* INPUT_BYTES */
    PyObject *target; /* NULL, or a memoryview that gets the bytes behind a write's head instead */
    ssize_t size;     /* 0: no request; negative: the device failed with this errno */
};

#pragma GCC visibility push(hidden)

/* Read a request in this thread, if the device has one. */
void receive(int device, struct reception *into);

/* How many bytes the target takes at most. */
Py_ssize_t target_bytes(const struct reception *reception);

/* Move the bytes in the target to `input`, and drop the target. */
void leave_target(struct reception *reception);

/* Let the thread wait for the next request and read it. It takes the target. Returns 0 if there is no thread. */
int receiver_begin(int device, struct reception *from);

/* A descriptor that gets readable when `receiver_take` can end the thread's work; -1 if it has none. */
int receiver_signal(void);

/* Whether the thread may have taken a request from the device. */
int receiver_has_request(void);

/* If the thread is done, replace `into` with what it has read. The thread gets the old `input` in exchange. */
void receiver_take(struct reception *into);

/* Stop the thread, and take the target from it. If it has read a request, `receiver_take` still gets that. */
void receiver_stop(void);

/* Stop the thread, drop its request, and give it its own `input` back. */
void receiver_reset(void);

#pragma GCC visibility pop
