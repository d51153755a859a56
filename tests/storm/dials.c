/* Preloaded into the storm's nodes and mounts: sets their wall clock off, and makes one disk slow.
 *
 * The storm writes `struct dials` into the file that STORM_DIALS names; a change counts at once.
 * Linux has no namespace for the wall clock, and not every kernel can delay a block device.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

struct dials {
    int64_t clock_offset_s, slow_device, delay_us;
};

static const struct dials untouched;
static const volatile struct dials *dials = &untouched;

__attribute__((constructor)) static void map_dials(void) {
    const char *path = getenv("STORM_DIALS");
    int descriptor = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if (descriptor < 0) abort();
    dials = mmap(NULL, sizeof *dials, PROT_READ, MAP_SHARED, descriptor, 0);
    close(descriptor);
}

#define NEXT(name)                   \
    static __typeof__(&name) next;   \
    if (!next) next = dlsym(RTLD_NEXT, #name)

int clock_gettime(clockid_t clock, struct timespec *now) {
    NEXT(clock_gettime);
    int result = next(clock, now);
    if (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE) now->tv_sec += dials->clock_offset_s;
    return result;
}

int gettimeofday(struct timeval *now, void *zone) {
    NEXT(gettimeofday);
    int result = next(now, zone);
    now->tv_sec += dials->clock_offset_s;
    return result;
}

time_t time(time_t *out) {
    NEXT(time);
    time_t now = next(NULL) + dials->clock_offset_s;
    return out ? *out = now : now;
}

/* The kernel's clock has not jumped: it gets deadlines in the true time. Those of the monotonic clock are small. */
static struct timespec true_deadline(struct timespec deadline) {
    if (deadline.tv_sec > 1000000000 && deadline.tv_sec < INT32_MAX) deadline.tv_sec -= dials->clock_offset_s;
    return deadline;
}

int pthread_cond_timedwait(pthread_cond_t *condition, pthread_mutex_t *mutex, const struct timespec *deadline) {
    NEXT(pthread_cond_timedwait);
    struct timespec until = true_deadline(*deadline);
    return next(condition, mutex, &until);
}

/* A Python that was built for old C libraries waits for its locks so. */
int sem_timedwait(sem_t *semaphore, const struct timespec *deadline) {
    NEXT(sem_timedwait);
    struct timespec until = true_deadline(*deadline);
    return next(semaphore, &until);
}

/* gRPC waits for futexes itself. */
long syscall(long number, ...) {
    NEXT(syscall);
    long words[6];
    struct timespec until;
    va_list arguments;
    va_start(arguments, number);
    for (int at = 0; at < 6; at++) words[at] = va_arg(arguments, long);
    va_end(arguments);
    if (number == SYS_futex && words[1] & FUTEX_CLOCK_REALTIME && words[3]) {
        until = true_deadline(*(struct timespec *)words[3]);
        words[3] = (long)&until;
    }
    return next(number, words[0], words[1], words[2], words[3], words[4], words[5]);
}

static void delay(int descriptor) {
    struct stat seen;
    if (dials->delay_us && !fstat(descriptor, &seen) && (int64_t)seen.st_dev == dials->slow_device)
        usleep(dials->delay_us);
}

int fsync(int descriptor) {
    NEXT(fsync);
    delay(descriptor);
    return next(descriptor);
}

int fdatasync(int descriptor) {
    NEXT(fdatasync);
    delay(descriptor);
    return next(descriptor);
}

/* Chunks are read with this call. With RWF_NOWAIT the kernel never waits for the disk. */
ssize_t preadv64v2(int descriptor, const struct iovec *parts, int count, off64_t offset, int flags) {
    NEXT(preadv64v2);
    if (!(flags & RWF_NOWAIT)) delay(descriptor);
    return next(descriptor, parts, count, offset, flags);
}
