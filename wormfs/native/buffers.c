/* Buffers are reused, because the first touch of a page costs more than to fill it (as in store/buffer_pool.py). */
#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

#include "pool.h"

#if __has_include(<sanitizer/asan_interface.h>)
#include <sanitizer/asan_interface.h>
#else
#define ASAN_POISON_MEMORY_REGION(start, size) ((void)0)
#define ASAN_UNPOISON_MEMORY_REGION(start, size) ((void)0)
#endif

#define CLASSES 13
#define MAPPED_BYTES(size_class) (HEADROOM_BYTES + ((size_t)16 << 10 << (size_class)))
#define IDLE_MAX_BYTES (64 << 20)

static struct buffer *idle[CLASSES]; /* the one that was used last comes first: a processor may have it cached */
static size_t idle_bytes;

/* Large buffers are cut from huge pages: one fault fills them, and a disk takes them in one request. */
static uint8_t *map(size_t size)
{
    size_t spare = size < HUGE_PAGE_BYTES / 2 ? 0 : 2 * HUGE_PAGE_BYTES, page = sysconf(_SC_PAGESIZE);
    uint8_t *mapped = mmap(NULL, size + spare, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);

    if (mapped == MAP_FAILED || !spare)
        return mapped == MAP_FAILED ? NULL : mapped;
    uint8_t *start = mapped + -(uintptr_t)mapped % HUGE_PAGE_BYTES, *end = start + size + -size % page;
    madvise(mapped, size + spare, MADV_HUGEPAGE);
    *(volatile uint8_t *)start = 0;
    if (start > mapped)
        munmap(mapped, start - mapped);
    munmap(end, mapped + size + spare - end);
    return start;
}

static void unmap(struct buffer *buffer)
{
    ASAN_UNPOISON_MEMORY_REGION(buffer->data - HEADROOM_BYTES, MAPPED_BYTES(buffer->size_class));
    munmap(buffer->data - HEADROOM_BYTES, MAPPED_BYTES(buffer->size_class));
    free(buffer);
}

static struct buffer *pop_idle(int size_class)
{
    struct buffer *buffer = idle[size_class];

    if (buffer) {
        idle[size_class] = (void *)buffer->item.next;
        idle_bytes -= MAPPED_BYTES(size_class);
    }
    return buffer;
}

struct buffer *buffer_take(size_t size)
{
    int size_class = 0;

    while (MAPPED_BYTES(size_class) < HEADROOM_BYTES + size)
        if (++size_class == CLASSES)
            return NULL;
    struct buffer *buffer = pop_idle(size_class);
    if (!buffer) {
        pool_unlock();
        uint8_t *memory = (buffer = malloc(sizeof *buffer)) ? map(MAPPED_BYTES(size_class)) : NULL;
        pool_lock();
        if (!memory) {
            free(buffer);
            return NULL;
        }
        *buffer = (struct buffer){.data = memory + HEADROOM_BYTES, .size_class = size_class};
        ASAN_POISON_MEMORY_REGION(memory, MAPPED_BYTES(size_class));
    }
    ASAN_UNPOISON_MEMORY_REGION(buffer->data - HEADROOM_BYTES, HEADROOM_BYTES + whole_pages(size));
    return buffer;
}

void buffer_give_back(struct buffer *buffer)
{
    if (!buffer)
        return;
    ASAN_POISON_MEMORY_REGION(buffer->data - HEADROOM_BYTES, MAPPED_BYTES(buffer->size_class));
    buffer->item.next = (void *)idle[buffer->size_class];
    idle[buffer->size_class] = buffer;
    idle_bytes += MAPPED_BYTES(buffer->size_class);
    for (int size_class = CLASSES - 1; idle_bytes > IDLE_MAX_BYTES; size_class -= !idle[size_class])
        if (idle[size_class])
            unmap(pop_idle(size_class));
}

void buffers_free_idle(void)
{
    for (int size_class = 0; size_class < CLASSES; size_class++)
        while (idle[size_class])
            unmap(pop_idle(size_class));
}
