/* The launcher at the start of `dist/filegrid`. It unpacks the appended program once, then runs it.
 *
 * PyInstaller's own one-file mode unpacks everything at every start, which takes longer than most
 * commands, and deletes it at exit, even while nodes started by `filegrid up` are still using it.
 *
 * build.py appends each file as a `struct record` followed by its path and contents, and ends with
 * a `struct trailer`. Integers are in native byte order. */

#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/sendfile.h>
#include <sys/stat.h>
#include <unistd.h>

struct record {
    uint64_t size;
    uint32_t mode; /* for a symbolic link, the contents are its target */
    uint32_t path_bytes;
};

struct trailer {
    uint64_t start; /* the offset of the first record */
    char build[24]; /* the build id, NUL-terminated */
    char magic[8];
};

static const char MAGIC[8] = "FGPACKED";
static const char WHOLE[] = "whole"; /* marker file, created after unpacking */

static void fail(const char *what, const char *path) {
    fprintf(stderr, "filegrid: %s: %s: %s; set FILEGRID_UNPACKED to a folder to unpack into\n", path,
            what, strerror(errno));
    exit(1);
}

static void get(int file, void *into, size_t size) {
    if (read(file, into, size) != (ssize_t)size) {
        errno = EIO;
        fail("the executable is truncated", "/proc/self/exe");
    }
}

/* Create the parent folders of a path. */
static void make_parents(char *path) {
    for (char *slash = path + 1; (slash = strchr(slash, '/')); *slash++ = '/') {
        *slash = 0;
        mkdir(path, 0755);
    }
}

/* Create a folder, and return whether only this user can put programs in it. */
static int is_private(char *folder) {
    struct stat found;
    make_parents(folder);
    mkdir(folder, 0700);
    if (lstat(folder, &found))
        return 0;
    errno = EACCES;
    return S_ISDIR(found.st_mode) && found.st_uid == geteuid() &&
           !(found.st_mode & (S_IWGRP | S_IWOTH)) && access(folder, W_OK) == 0;
}

/* Choose the folder to unpack into. */
static void choose(char *folder) {
    const char *configured = getenv("FILEGRID_UNPACKED"), *home = getenv("HOME");
    if (configured && *configured) {
        snprintf(folder, PATH_MAX, "%s", configured);
        if (!is_private(folder) || !realpath(configured, folder))
            fail("must be a folder that you own and only you can write to", configured);
        setenv("FILEGRID_UNPACKED", folder, 1); /* absolute, because nodes change directory */
        return;
    }
    if (geteuid() == 0)
        snprintf(folder, PATH_MAX, "/var/cache/filegrid");
    else
        snprintf(folder, PATH_MAX, "%s/.cache/filegrid", home ? home : "");
    if (!is_private(folder)) {
        snprintf(folder, PATH_MAX, "/var/tmp/filegrid-%u", geteuid());
        if (!is_private(folder))
            fail("cannot unpack into this folder", folder);
    }
}

static void unpack(int file, const struct trailer *trailer, off_t end, const char *folder) {
    char path[2 * PATH_MAX], name[PATH_MAX], link[PATH_MAX];
    struct record record;
    lseek(file, trailer->start, SEEK_SET);
    while (lseek(file, 0, SEEK_CUR) < end) {
        get(file, &record, sizeof record);
        if (record.path_bytes >= sizeof name || (S_ISLNK(record.mode) && record.size >= sizeof link))
            fail("the executable is damaged", "/proc/self/exe");
        get(file, name, record.path_bytes);
        name[record.path_bytes] = 0;
        snprintf(path, sizeof path, "%s/%s", folder, name);
        make_parents(path);
        unlink(path); /* left by an interrupted attempt */
        if (S_ISLNK(record.mode)) {
            get(file, link, record.size);
            link[record.size] = 0;
            if (symlink(link, path))
                fail("cannot unpack", path);
            continue;
        }
        int out = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, record.mode & 0777);
        if (out < 0)
            fail("cannot unpack", path);
        for (uint64_t left = record.size; left;) {
            ssize_t sent = sendfile(out, file, NULL, left);
            if (sent <= 0)
                fail("cannot unpack", path);
            left -= sent;
        }
        if (close(out))
            fail("cannot unpack", path);
    }
}

int main(int count, char **arguments) {
    char folder[PATH_MAX], path[2 * PATH_MAX], self[PATH_MAX];
    struct trailer trailer;
    (void)count;
    int file = open("/proc/self/exe", O_RDONLY | O_CLOEXEC);
    ssize_t length = readlink("/proc/self/exe", self, sizeof self - 1);
    if (file < 0 || length < 0)
        fail("cannot open the executable (is /proc mounted?)", "/proc/self/exe");
    self[length] = 0;
    off_t end = lseek(file, -(off_t)sizeof trailer, SEEK_END);
    get(file, &trailer, sizeof trailer);
    if (memcmp(trailer.magic, MAGIC, sizeof MAGIC))
        fail("the executable is truncated", self);

    choose(folder);
    size_t used = strlen(folder);
    snprintf(folder + used, sizeof folder - used, "/%s", trailer.build);
    snprintf(path, sizeof path, "%s/%s", folder, WHOLE);
    if (access(path, F_OK)) {
        mkdir(folder, 0700);
        int place = open(folder, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
        if (place < 0 || flock(place, LOCK_EX)) /* other processes may be unpacking too */
            fail("cannot unpack into this folder", folder);
        if (access(path, F_OK)) {
            unpack(file, &trailer, end, folder);
            if (syncfs(place) || close(open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0600)))
                fail("cannot unpack", path);
        }
        close(place);
    }
    setenv("FILEGRID_FILE", self, 1); /* filegrid/deploy/executables.py */
    /* PyInstaller's bootloader finds the bundled libraries, except for one that it needs itself. */
    const char *others = getenv("LD_LIBRARY_PATH");
    snprintf(path, sizeof path, "%s/_internal%s%s", folder, others ? ":" : "", others ? others : "");
    setenv("LD_LIBRARY_PATH", path, 1);
    snprintf(path, sizeof path, "%s/filegrid", folder);
    execv(path, arguments);
    fail("cannot run the program", path);
}
