// Records what a program has made durable. power.py loads this library into the program with LD_PRELOAD.
//
// Each sync copies the file, or the list of the directory, into the directory POWER_RECORDS. The copy is named by the inode
// and its time of creation. If the file `remaining` exists there, each sync of a matching path shortens it by one byte.
// When it is empty, the power is off: the file `off` appears, and no sync returns any more.

#define _GNU_SOURCE
#include <assert.h>
#include <dirent.h>
#include <fcntl.h>
#include <limits.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/sendfile.h>
#include <sys/stat.h>
#include <unistd.h>

enum { ID_BYTES = 80 };

// Writes the name of the copy to `id`. It begins with `d` for a directory. Returns false if `name` no longer exists.
static bool identify(int records, int directory, const char *name, char *id) {
    struct statx status;
    if (statx(directory, name, 0, STATX_BASIC_STATS | STATX_BTIME, &status) != 0) return false;
    char kind = S_ISDIR(status.stx_mode) ? 'd' : 'f';
    sprintf(id, "%c%llu-%lld-%u", kind, status.stx_ino, status.stx_btime.tv_sec, status.stx_btime.tv_nsec);

    // The time is coarse. A second link keeps a later file from getting the same inode.
    char link[ID_BYTES + 8];
    sprintf(link, "%s.link", id);
    linkat(directory, name, records, link, AT_SYMLINK_FOLLOW);
    return true;
}

// Returns false if another thread has renamed or removed an entry meanwhile.
static bool copy_list(int records, const char *path, int copy) {
    DIR *directory = opendir(path);
    bool is_complete = true;
    assert(directory && ftruncate(copy, 0) == 0 && lseek(copy, 0, SEEK_SET) == 0);

    for (struct dirent *entry; is_complete && (entry = readdir(directory));) {
        char id[ID_BYTES];
        if (strcmp(entry->d_name, ".") == 0 || strcmp(entry->d_name, "..") == 0) continue;
        is_complete = identify(records, dirfd(directory), entry->d_name, id);
        if (is_complete) dprintf(copy, "%s %s\n", id, entry->d_name);
    }
    closedir(directory);
    return is_complete;
}

// Skips holes, because some files are allocated with a large size.
static void copy_content(const char *path, int copy) {
    int file = open(path, O_RDONLY | O_CLOEXEC);
    assert(file >= 0 && ftruncate(copy, lseek(file, 0, SEEK_END)) == 0);

    for (off_t at = 0; (at = lseek(file, at, SEEK_DATA)) >= 0;) {
        lseek(copy, at, SEEK_SET);
        assert(sendfile(copy, file, &at, 64 * 1024) >= 0);
    }
    close(file);
}

static void count_down(int records, const char *path) {
    char target[PATH_MAX] = "";
    if (readlink(path, target, sizeof target - 1) < 0 || !strstr(target, getenv("POWER_COUNTED_PATHS"))) return;
    int remaining = openat(records, "remaining", O_WRONLY | O_CLOEXEC);
    if (remaining < 0) return;

    off_t count = lseek(remaining, 0, SEEK_END);
    if (count > 0) {
        assert(ftruncate(remaining, count - 1) == 0);
    } else {
        mknodat(records, "off", S_IFREG | 0600, 0);
    }
    close(remaining);
}

int fsync(int descriptor) {
    char path[40];
    sprintf(path, "/proc/self/fd/%d", descriptor);
    int records = open(getenv("POWER_RECORDS"), O_RDONLY | O_CLOEXEC);
    assert(records >= 0);
    while (flock(records, LOCK_EX) != 0) {}

    count_down(records, path);
    while (faccessat(records, "off", F_OK, 0) == 0) pause();

    char id[ID_BYTES];
    int copy = openat(records, "copy", O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    assert(copy >= 0 && identify(records, AT_FDCWD, path, id));
    if (id[0] == 'd') {
        while (!copy_list(records, path, copy)) {}
    } else {
        copy_content(path, copy);
    }
    assert(renameat(records, "copy", records, id) == 0);

    close(copy);
    flock(records, LOCK_UN);
    return close(records);
}

int fdatasync(int descriptor) {
    return fsync(descriptor);
}
