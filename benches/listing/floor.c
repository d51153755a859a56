/* A FUSE file system that does no work: the least time that any mount can need for a listing.
 *
 *   floor MOUNTPOINT COUNT awake|sleeping
 *
 * Every name is a directory. Each directory lists COUNT files, whose entries are packed before the start.
 * The kernel checks no permissions. An awake process need not be woken, but it keeps a processor busy.
 * The protocol is that of <linux/fuse.h>. The process ends when the file system is unmounted.
 */
#include <errno.h>
#include <fcntl.h>
#include <linux/fuse.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <unistd.h>

#define CACHE_S 3600
#define NAME_BYTES 7 /* "f000000" */
#define ENTRY_BYTES FUSE_DIRENT_ALIGN(FUSE_NAME_OFFSET_DIRENTPLUS + NAME_BYTES)
#define FIRST_FILE 1000

static int device;

static void reply(const struct fuse_in_header *request, int error, const void *body, size_t length) {
    struct fuse_out_header header = {sizeof header + length, -error, request->unique};
    struct iovec parts[] = {{&header, sizeof header}, {(void *)body, length}};
    if (writev(device, parts, 2) < 0) perror("floor: reply");
}

static struct fuse_entry_out entry_of(uint64_t inode, uint32_t mode) {
    struct fuse_attr attributes = {.ino = inode, .mode = mode | 0755, .nlink = 1, .size = 4096};
    return (struct fuse_entry_out){
        .nodeid = inode, .entry_valid = CACHE_S, .attr_valid = CACHE_S, .attr = attributes};
}

static char *packed_entries(size_t count) {
    char *entries = calloc(count, ENTRY_BYTES);
    for (size_t number = 0; entries && number < count; number++) {
        struct fuse_direntplus *entry = (void *)(entries + number * ENTRY_BYTES);
        entry->entry_out = entry_of(FIRST_FILE + number, S_IFREG);
        entry->dirent = (struct fuse_dirent){FIRST_FILE + number, number + 1, NAME_BYTES, S_IFREG >> 12};
        sprintf(entry->dirent.name, "f%06u", (unsigned)(number % 1000000));
    }
    return entries;
}

static void serve(const struct fuse_in_header *request, const char *entries, size_t count) {
    switch (request->opcode) {
    case FUSE_INIT: {
        struct fuse_init_out out = {.major = 7, .minor = 31, .max_write = 1 << 20, .max_pages = 256};
        out.flags = FUSE_DO_READDIRPLUS | FUSE_MAX_PAGES | FUSE_PARALLEL_DIROPS | FUSE_NO_OPENDIR_SUPPORT;
        return reply(request, 0, &out, sizeof out);
    }
    case FUSE_LOOKUP: {
        struct fuse_entry_out out = entry_of(request->nodeid + 1, S_IFDIR);
        return reply(request, 0, &out, sizeof out);
    }
    case FUSE_GETATTR: {
        uint32_t mode = request->nodeid < FIRST_FILE ? S_IFDIR : S_IFREG;
        struct fuse_attr_out out = {.attr_valid = CACHE_S, .attr = entry_of(request->nodeid, mode).attr};
        return reply(request, 0, &out, sizeof out);
    }
    case FUSE_READDIRPLUS: {
        const struct fuse_read_in *in = (const void *)(request + 1);
        size_t first = in->offset < count ? in->offset : count, fitting = in->size / ENTRY_BYTES;
        size_t given = count - first < fitting ? count - first : fitting;
        return reply(request, 0, entries + first * ENTRY_BYTES, given * ENTRY_BYTES);
    }
    case FUSE_FORGET:
    case FUSE_BATCH_FORGET:
        return;
    default:
        return reply(request, ENOSYS, NULL, 0);
    }
}

int main(int argc, char **argv) {
    static _Alignas(8) char request[2 << 20];
    char options[80];
    if (argc != 4) return fputs("usage: floor MOUNTPOINT COUNT awake|sleeping\n", stderr), 2;
    size_t count = strtoul(argv[2], NULL, 10);
    const char *entries = packed_entries(count);
    device = open("/dev/fuse", O_RDWR | (strcmp(argv[3], "awake") ? 0 : O_NONBLOCK));
    snprintf(options, sizeof options, "fd=%d,rootmode=40000,user_id=0,group_id=0,allow_other", device);
    if (!entries || device < 0 || mount("floor", argv[1], "fuse", 0, options)) return perror("floor"), 1;
    for (;;) {
        if (read(device, request, sizeof request) > 0)
            serve((const void *)request, entries, count);
        else if (errno == ENODEV)
            return 0;
    }
}
