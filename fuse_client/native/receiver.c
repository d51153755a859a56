/* Reads the kernel's requests. A thread does that for long writes, while the main thread runs tasks.
 *
 * The thread reads one request at a time, and only when it is told to. It never takes Python's global lock.
 */
#include "receiver.h"

#include <errno.h>
#include <poll.h>
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <stdatomic.h>
#include <sys/eventfd.h>
#include <sys/mman.h>
#include <sys/uio.h>

#ifndef MADV_POPULATE_WRITE /* glibc before 2.35 */
#define MADV_POPULATE_WRITE 23
#endif

static char second_input[INPUT_BYTES] __attribute__((aligned(4096)));
static struct reception lent = {second_input}; /* the thread's, from `begun` until `done_signal` */
static int lent_device, is_lent;
static atomic_int has_request;
static sem_t begun;
static int done_signal = -1, stop_signal = -1;

Py_ssize_t target_bytes(const struct reception *reception)
{
    return Py_MIN(PyMemoryView_GET_BUFFER(reception->target)->len, WRITE_MAX);
}

static ssize_t read_once(int device, const struct reception *into)
{
    if (!into->target)
        return read(device, into->input, INPUT_BYTES);
    char *input = into->input, *target = PyMemoryView_GET_BUFFER(into->target)->buf;
    size_t size = target_bytes(into), end = WRITE_HEAD_BYTES + size, before = (uintptr_t)target % getpagesize();
    struct iovec parts[] = {{input, WRITE_HEAD_BYTES}, {target, size}, {input + end, INPUT_BYTES - end}};

    /* The kernel fails a request if it must fault a page of the buffer in, and the reader was just killed. */
    madvise(target - before, before + size, MADV_POPULATE_WRITE);
    return readv(device, parts, 3);
}

void receive(int device, struct reception *into)
{
    do
        into->size = read_once(device, into);
    while (into->size < 0 && (errno == ENOENT || errno == EINTR)); /* ENOENT: the request was interrupted */
    if (into->size < 0)
        into->size = errno == EAGAIN ? 0 : -errno;
    else if (into->size < (ssize_t)sizeof(struct fuse_in_header))
        into->size = -EIO;
}

void leave_target(struct reception *reception)
{
    Py_ssize_t size = reception->size - WRITE_HEAD_BYTES;

    if (reception->target && size > 0)
        memcpy(reception->input + WRITE_HEAD_BYTES, PyMemoryView_GET_BUFFER(reception->target)->buf,
               Py_MIN(size, target_bytes(reception)));
    Py_CLEAR(reception->target);
}

static void *run(void *unused)
{
    pthread_setname_np(pthread_self(), "receiver");
    memset(second_input, 0, INPUT_BYTES); /* see `read_once` */
    for (;;) {
        if (sem_wait(&begun) < 0)
            continue;
        struct pollfd polled[] = {{stop_signal, POLLIN}, {lent_device, POLLIN}};

        while (!lent.size && !polled[0].revents)
            if (poll(polled, 2, -1) > 0 && !polled[0].revents) {
                has_request = 1;
                receive(lent_device, &lent);
                has_request = lent.size != 0;
            }
        eventfd_write(done_signal, 1);
    }
    return NULL;
}

static int start(void)
{
    pthread_t thread;
    sigset_t all, before;
    int error = 1;

    done_signal = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    stop_signal = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    sem_init(&begun, 0, 0);
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &before); /* signals must wake the main thread */
    if (done_signal >= 0 && stop_signal >= 0)
        error = pthread_create(&thread, NULL, run, NULL);
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    if (error) {
        close(done_signal);
        close(stop_signal);
        done_signal = stop_signal = -1;
    }
    return !error;
}

int receiver_begin(int device, struct reception *from)
{
    if (done_signal < 0 && !start())
        return 0;
    lent.target = from->target;
    lent.size = 0;
    from->target = NULL;
    lent_device = device;
    is_lent = 1;
    sem_post(&begun);
    return 1;
}

int receiver_signal(void)
{
    return is_lent ? done_signal : -1;
}

int receiver_has_request(void)
{
    return has_request;
}

void receiver_take(struct reception *into)
{
    eventfd_t count;
    char *free_input = into->input;

    if (eventfd_read(done_signal, &count) < 0)
        return;
    *into = lent;
    lent = (struct reception){free_input};
    is_lent = has_request = 0;
}

void receiver_stop(void)
{
    eventfd_t count;

    if (!is_lent)
        return;
    eventfd_write(stop_signal, 1);
    while (eventfd_read(done_signal, &count) < 0)
        poll(&(struct pollfd){done_signal, POLLIN}, 1, -1);
    eventfd_read(stop_signal, &count);
    leave_target(&lent);
    eventfd_write(done_signal, 1); /* a worker may wait for it */
}

void receiver_reset(void)
{
    receiver_stop();
    receiver_take(&(struct reception){0});
    lent.input = second_input;
}
