/* Preloaded into user-mode Linux, so that it runs on processors with AMX.
 *
 * These kernels keep a fixed part of a process's vector registers, which ends before the AMX tiles. The host
 * accepts only a whole XSAVE area. So the rest is filled with zeros: no guest can enable the tiles.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <elf.h>
#include <linux/ptrace.h>
#include <string.h>
#include <sys/uio.h>

static long (*real_ptrace)(int, pid_t, void *, void *);
static char area[64 << 10]; /* not on the stack: that of the guest's kernel is small. It has one processor */
static size_t area_bytes;

__attribute__((constructor)) static void find_ptrace(void) { real_ptrace = dlsym(RTLD_NEXT, "ptrace"); }

long ptrace(int request, pid_t pid, void *address, void *data) {
    if (request != PTRACE_SETREGSET || address != (void *)NT_X86_XSTATE) return real_ptrace(request, pid, address, data);
    struct iovec *given = data, whole = {area, sizeof area};
    if (!area_bytes) {
        if (real_ptrace(PTRACE_GETREGSET, pid, address, &whole) < 0) return -1;
        area_bytes = whole.iov_len;
        memset(area, 0, area_bytes);
    }
    if (given->iov_len >= area_bytes) return real_ptrace(request, pid, address, data);
    memcpy(area, given->iov_base, given->iov_len);
    whole.iov_len = area_bytes;
    return real_ptrace(request, pid, address, &whole);
}
