// The library that sync_delay.rs preloads into brokers. The compiler's command line defines DELAY_NS and MARKER.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <time.h>
#include <unistd.h>

static int (*libc_fsync)(int), (*libc_fdatasync)(int), (*libc_syncfs)(int);

__attribute__((constructor)) static void resolve(void) {
    libc_fsync = dlsym(RTLD_NEXT, "fsync");
    libc_fdatasync = dlsym(RTLD_NEXT, "fdatasync");
    libc_syncfs = dlsym(RTLD_NEXT, "syncfs");
}

static void delay(void) {
    static atomic_flag is_marked = ATOMIC_FLAG_INIT;
    if (!atomic_flag_test_and_set(&is_marked)) {
        close(open(MARKER, O_WRONLY | O_CREAT | O_CLOEXEC, 0644));
    }
    struct timespec left = {.tv_sec = DELAY_NS / 1000000000, .tv_nsec = DELAY_NS % 1000000000};
    while (clock_nanosleep(CLOCK_MONOTONIC, 0, &left, &left) == EINTR) {
    }
}

int fsync(int fd) {
    delay();
    return libc_fsync(fd);
}

int fdatasync(int fd) {
    delay();
    return libc_fdatasync(fd);
}

int syncfs(int fd) {
    delay();
    return libc_syncfs(fd);
}
