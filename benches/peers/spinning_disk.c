/* A model of a 7,200 rpm disk, as a FUSE file system to put below a loop device.
 *
 *   spinning_disk IMAGE FOLDER
 *
 * FOLDER/disk has the bytes of IMAGE, and answers as late as the disk would. FOLDER/counts has one line: busy
 * seconds, read seeks, write seeks, flushes, bytes read and bytes written. They do not depend on the machine.
 *
 * The disk has one arm, so the process has one thread. Its write cache is written in a good order, which makes a
 * seek cheaper for a write than for a read. The model leaves out the reordering of queued reads, the length of a
 * seek, zones and shingles. A discard takes no time: it only gives the image's memory back.
 */
#define _GNU_SOURCE
#define FUSE_USE_VERSION 31
#include <errno.h>
#include <fcntl.h>
#include <fuse.h>
#include <stdbool.h>
#include <stdio.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#define BYTES_PER_S 200e6
#define READ_SEEK_S 8e-3
#define WRITE_SEEK_S 2.5e-3
#define HALF_TURN_S 4.2e-3
#define CACHE_S 0.2              /* the write cache holds so much work */
#define SHORTEST_SLEEP_S 50e-6   /* a shorter sleep would take much longer than it should */
#define READ_GAP_BYTES (1 << 20) /* the disk reads on over such a gap, and buffers as much behind its head */
#define WRITE_GAP_BYTES 65536    /* a write that begins so near to the end of a stream continues it */
#define STREAMS 16

static int image;

static struct {
    off_t head;
    off_t stream_ends[STREAMS]; /* of the writes since the last flush; 0 is no stream */
    int newest_stream;
    bool needs_flush;
    double cache_empty_s; /* when the cache will have been written */
} disk;

static struct {
    double busy_s;
    long long read_seeks, write_seeks, flushes, read_bytes, written_bytes;
} counts;

static double now_s(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec + now.tv_nsec * 1e-9;
}

static void sleep_until(double due_s) {
    double left_s = due_s - now_s();
    if (left_s > SHORTEST_SLEEP_S) usleep(left_s * 1e6);
}

/* Each of the next three functions accounts for a request, and returns the time at which the disk answers it. */

static double model_read(off_t offset, size_t length, double began_s) {
    double cost_s = length / BYTES_PER_S;
    off_t gap = offset - disk.head;
    if (gap > READ_GAP_BYTES || gap < -READ_GAP_BYTES) {
        cost_s += READ_SEEK_S;
        counts.read_seeks++;
    } else if (gap > 0) {
        cost_s += gap / BYTES_PER_S;
    }
    disk.head = offset + length;
    if (disk.cache_empty_s > began_s) disk.cache_empty_s += cost_s; /* cached writes wait for the arm */
    counts.busy_s += cost_s;
    counts.read_bytes += length;
    return began_s + cost_s;
}

static int continued_stream(off_t offset) {
    for (int stream = 0; stream < STREAMS; stream++) {
        off_t end = disk.stream_ends[stream];
        if (end && offset >= end && offset <= end + WRITE_GAP_BYTES) return stream;
    }
    return -1;
}

static double model_write(off_t offset, size_t length, double began_s) {
    double cost_s = length / BYTES_PER_S;
    int stream = continued_stream(offset);
    if (stream < 0) {
        stream = disk.newest_stream = (disk.newest_stream + 1) % STREAMS;
        cost_s += WRITE_SEEK_S;
        counts.write_seeks++;
    }
    disk.stream_ends[stream] = offset + length;
    disk.needs_flush = true;
    if (disk.cache_empty_s < began_s) disk.cache_empty_s = began_s;
    disk.cache_empty_s += cost_s;
    counts.busy_s += cost_s;
    counts.written_bytes += length;
    return disk.cache_empty_s - CACHE_S;
}

static double model_flush(void) {
    if (!disk.needs_flush) return 0;
    /* The first write after a flush has paid for a seek. Together they take half a turn. */
    double cost_s = HALF_TURN_S - WRITE_SEEK_S;
    disk.head = disk.stream_ends[disk.newest_stream];
    memset(disk.stream_ends, 0, sizeof disk.stream_ends);
    disk.needs_flush = false;
    disk.cache_empty_s += cost_s;
    counts.busy_s += cost_s;
    counts.flushes++;
    return disk.cache_empty_s;
}

static bool is_disk(const char *path) { return strcmp(path, "/disk") == 0; }

static int serve_getattr(const char *path, struct stat *status, struct fuse_file_info *file) {
    if (is_disk(path)) return fstat(image, status) ? -errno : 0;
    if (strcmp(path, "/") == 0) status->st_mode = S_IFDIR | 0700;
    else if (strcmp(path, "/counts") == 0) status->st_mode = S_IFREG | 0400;
    else return -ENOENT;
    status->st_nlink = 1;
    return 0;
}

static int serve_open(const char *path, struct fuse_file_info *file) {
    file->direct_io = 1;
    return is_disk(path) || (file->flags & O_ACCMODE) == O_RDONLY ? 0 : -EACCES;
}

static int serve_read(const char *path, char *buffer, size_t length, off_t offset, struct fuse_file_info *file) {
    if (!is_disk(path)) {
        if (offset) return 0;
        size_t needed = snprintf(buffer, length, "%.6f %lld %lld %lld %lld %lld\n", counts.busy_s, counts.read_seeks,
                                 counts.write_seeks, counts.flushes, counts.read_bytes, counts.written_bytes);
        return needed < length ? (int)needed : -EINVAL;
    }
    double due_s = model_read(offset, length, now_s());
    ssize_t moved = pread(image, buffer, length, offset);
    sleep_until(due_s);
    return moved < 0 ? -EIO : moved;
}

static int serve_write(const char *path, const char *data, size_t length, off_t offset, struct fuse_file_info *file) {
    double due_s = model_write(offset, length, now_s());
    ssize_t moved = pwrite(image, data, length, offset);
    sleep_until(due_s);
    return moved == (ssize_t)length ? moved : -EIO;
}

static int serve_fsync(const char *path, int only_data, struct fuse_file_info *file) {
    sleep_until(model_flush());
    return 0;
}

static int serve_fallocate(const char *path, int mode, off_t offset, off_t length, struct fuse_file_info *file) {
    if (!(mode & FALLOC_FL_PUNCH_HOLE)) return -EOPNOTSUPP;
    return fallocate(image, mode, offset, length) ? -errno : 0;
}

int main(int count, char **arguments) {
    static const struct fuse_operations operations = {
        .getattr = serve_getattr,
        .open = serve_open,
        .read = serve_read,
        .write = serve_write,
        .fsync = serve_fsync,
        .fallocate = serve_fallocate,
    };
    if (count != 3) {
        fputs("usage: spinning_disk IMAGE FOLDER\n", stderr);
        return 2;
    }
    image = open(arguments[1], O_RDWR);
    if (image < 0) {
        perror(arguments[1]);
        return 1;
    }
    char *options[] = {arguments[0], "-f", "-s", arguments[2]}; /* in the foreground, with one thread */
    return fuse_main(4, options, &operations, NULL);
}
