// This preloaded library disables a system feature while a file with the feature's name exists in $MISSING_FEATURES.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define REAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))
// This is F_SETLK. Including <fcntl.h> for it would declare the functions below with variable arguments.
#define SET_LOCK 6

static int lacks(const char *feature, int code) {
  char path[4096];
  snprintf(path, sizeof path, "%s/%s", getenv("MISSING_FEATURES"), feature);
  if (access(path, F_OK) != 0) return 0;
  errno = code;
  return 1;
}

static int is_named(int fd, const char *part) {
  char entry[64], path[4096] = {0};
  snprintf(entry, sizeof entry, "/proc/self/fd/%d", fd);
  return fd >= 0 && readlink(entry, path, sizeof path - 1) > 0 && strstr(path, part) != NULL;
}

static int lacks_sync(int fd) {
  struct stat status;
  return fstat(fd, &status) == 0 && lacks(S_ISDIR(status.st_mode) ? "directory-sync" : "sync", EINVAL);
}

int fsync(int fd) { return lacks_sync(fd) ? -1 : REAL(fsync)(fd); }
int fdatasync(int fd) { return lacks_sync(fd) ? -1 : REAL(fdatasync)(fd); }
int link(const char *from, const char *to) { return lacks("links", EPERM) ? -1 : REAL(link)(from, to); }
int rename(const char *from, const char *to) { return lacks("rename", ENOSYS) ? -1 : REAL(rename)(from, to); }

int fcntl(int fd, int command, void *argument) {
  return command == SET_LOCK && lacks("locks", ENOLCK) ? -1 : REAL(fcntl)(fd, command, argument);
}
int fcntl64(int fd, int command, void *argument) { return fcntl(fd, command, argument); }

void *mmap64(void *at, size_t size, int protection, int flags, int fd, off64_t offset) {
  if (is_named(fd, ".ldb") && lacks("mmap", ENODEV)) return (void *)-1;
  return REAL(mmap64)(at, size, protection, flags, fd, offset);
}

int open64(const char *path, int flags, int mode) {
  return strcmp(path, "/proc/uptime") == 0 && lacks("uptime", ENOTCONN) ? -1 : REAL(open64)(path, flags, mode);
}

ssize_t pread64(int fd, void *buffer, size_t size, off64_t offset) {
  return is_named(fd, "/proc/uptime") && lacks("uptime", ENOTCONN) ? -1 : REAL(pread64)(fd, buffer, size, offset);
}
