#define _GNU_SOURCE
#include "pool.h"

#include <errno.h>
#include <pthread.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <time.h>
#include <unistd.h>

#define IDLE_MS 10000 /* then a spare thread ends, and idle buffers are freed */
#define EVENTS_MAX 16
#define STACK_BYTES (1 << 20)

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t announced = PTHREAD_COND_INITIALIZER;
static unsigned generation;

static struct {
    bool is_started, is_exiting, owes_wake;
    int poller, waker;
    int limit, threads, idle, blocked, transfers;
    struct queue jobs;
    struct watch **watches; /* by descriptor: an event may arrive after its watch has ended */
    int watches_size;
} pool;

int64_t now_ns(void)
{
    struct timespec now;

    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000000000LL + now.tv_nsec;
}

void queue_append(struct queue *queue, void *item)
{
    ((struct item *)item)->next = NULL;
    *(queue->last ? &queue->last->next : &queue->first) = item;
    queue->last = item;
    queue->count++;
}

void queue_remove(struct queue *queue, void *before, void *item)
{
    *(before ? &((struct item *)before)->next : &queue->first) = ((struct item *)item)->next;
    if (queue->last == item)
        queue->last = before;
    queue->count--;
}

bool queue_discard(struct queue *queue, void *item)
{
    FOR_EACH(struct item, each, before, queue)
        if (each == item) {
            queue_remove(queue, before, item);
            return true;
        }
    return false;
}

void *queue_pop(struct queue *queue)
{
    struct item *first = queue->first;

    if (first)
        queue_remove(queue, NULL, first);
    return first;
}

void pool_lock(void)
{
    pthread_mutex_lock(&lock);
}

/* A thread that is woken often displaces its waker, so the waker must not hold the lock then. */
void pool_unlock(void)
{
    bool wakes = pool.owes_wake;

    pool.owes_wake = false;
    pthread_mutex_unlock(&lock);
    if (wakes)
        eventfd_write(pool.waker, 1);
}

/* --- threads ----------------------------------------------------------------------------------------------- */

static void *work(void *unused);

static int start_thread(void)
{
    pthread_attr_t attributes;
    pthread_t thread;
    sigset_t all, before;

    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &before); /* signals are Python's */
    pthread_attr_init(&attributes);
    pthread_attr_setstacksize(&attributes, STACK_BYTES);
    pthread_attr_setdetachstate(&attributes, PTHREAD_CREATE_DETACHED);
    int error = pthread_create(&thread, &attributes, work, NULL);
    pthread_attr_destroy(&attributes);
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    pool.threads += !error;
    return error;
}

static void keep_one_idle(void)
{
    if (!pool.idle && pool.threads - pool.blocked < pool.limit)
        start_thread();
}

void pool_wake(void)
{
    if (pool.jobs.count) {
        pool.owes_wake = pool.idle > 0;
        keep_one_idle();
    }
}

void pool_submit(struct job *job)
{
    queue_append(&pool.jobs, job);
}

bool pool_withdraw(struct job *job)
{
    return queue_discard(&pool.jobs, job);
}

/* Waits if there is no job. Returns false if nothing has happened for IDLE_MS. */
static bool poll_watches(void)
{
    struct epoll_event events[EVENTS_MAX];
    bool waits = !pool.jobs.count;

    pool.idle += waits;
    pool_unlock();
    int count = epoll_wait(pool.poller, events, EVENTS_MAX, waits ? IDLE_MS : 0);
    pool_lock();
    pool.idle -= waits;
    for (int at = 0; at < count; at++) {
        int descriptor = events[at].data.fd;
        struct watch *watch = descriptor < pool.watches_size ? pool.watches[descriptor] : NULL;

        if (watch) {
            watch->events = 0;
            watch->notify(watch, events[at].events);
        }
    }
    return count || !waits;
}

static void *work(void *unused)
{
    pthread_setname_np(pthread_self(), "data");
    pool_lock();
    for (;;) {
        /* If no other thread polls, this one does so between its jobs: else busy links would starve the rest. */
        if ((!pool.jobs.count || !pool.idle) && !poll_watches() && !pool.jobs.count) {
            buffers_free_idle();
            if (pool.idle)
                break;
        }
        struct job *job = queue_pop(&pool.jobs);
        if (job) {
            keep_one_idle();
            pool_wake();
            job->run(job);
        }
    }
    pool.threads--;
    pool_unlock();
    return NULL;
}

bool pool_begin_blocking(void)
{
    if (pool.threads - pool.blocked < 2 && start_thread())
        return false;
    pool.blocked++;
    keep_one_idle();
    return true;
}

void pool_end_blocking(void)
{
    pool.blocked--;
}

bool pool_begin_transfer(void)
{
    pool.transfers += !pool.is_exiting;
    return !pool.is_exiting;
}

void pool_end_transfer(void)
{
    pool.transfers--;
    pool_announce();
}

void pool_announce(void)
{
    pthread_cond_broadcast(&announced);
}

void pool_await(void)
{
    pthread_cond_wait(&announced, &lock);
}

/* --- descriptors ------------------------------------------------------------------------------------------- */

static int control(int operation, int descriptor, uint32_t events)
{
    struct epoll_event event = {.events = events, .data.fd = descriptor};

    return epoll_ctl(pool.poller, operation, descriptor, &event) ? errno : 0;
}

int pool_watch(struct watch *watch)
{
    if (!pool.is_started || watch->descriptor < 0)
        return EBADF;
    if (watch->descriptor < pool.watches_size && pool.watches[watch->descriptor])
        return EEXIST; /* its socket was closed, but its link was not */
    if (watch->descriptor >= pool.watches_size) {
        int size = 2 * watch->descriptor + 1;
        struct watch **grown = realloc(pool.watches, size * sizeof *grown);

        if (!grown)
            return ENOMEM;
        memset(grown + pool.watches_size, 0, (size - pool.watches_size) * sizeof *grown);
        pool.watches = grown;
        pool.watches_size = size;
    }
    int error = control(EPOLL_CTL_ADD, watch->descriptor, EPOLLONESHOT);
    if (!error)
        pool.watches[watch->descriptor] = watch;
    return error;
}

void pool_arm(struct watch *watch, uint32_t events)
{
    if (events & ~watch->events)
        control(EPOLL_CTL_MOD, watch->descriptor, (watch->events = events) | EPOLLONESHOT);
}

void pool_unwatch(struct watch *watch)
{
    control(EPOLL_CTL_DEL, watch->descriptor, 0);
    pool.watches[watch->descriptor] = NULL;
}

/* --- the life of the process ------------------------------------------------------------------------------- */

static void forget_parent(void)
{
    if (pool.is_started) {
        close(pool.poller);
        close(pool.waker);
    }
    free(pool.watches);
    memset(&pool, 0, sizeof pool);
    generation++;
    announced = (pthread_cond_t)PTHREAD_COND_INITIALIZER;
    pool_unlock();
}

/* A program may exit with open links. OpenSSL has registered its cleanup earlier, so that runs later. */
static void end_transfers(void)
{
    pool_lock();
    pool.is_exiting = true;
    while (pool.transfers)
        pool_await();
    pool_unlock();
}

__attribute__((constructor)) static void prepare_forks(void)
{
    pthread_atfork(pool_lock, pool_unlock, forget_parent);
}

unsigned pool_generation(void)
{
    return generation;
}

int pool_start(int limit)
{
    pool.limit = limit;
    if (pool.is_started)
        return 0;
    pool.poller = epoll_create1(EPOLL_CLOEXEC);
    pool.waker = pool.poller < 0 ? -1 : eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    /* Edge-triggered: each write wakes one thread, and nobody has to read. */
    int error = pool.waker < 0 ? errno : control(EPOLL_CTL_ADD, pool.waker, EPOLLIN | EPOLLET);
    if (error || (error = start_thread())) {
        close(pool.poller);
        close(pool.waker);
        return error;
    }
    pool.is_started = true;
    atexit(end_transfers);
    return 0;
}
